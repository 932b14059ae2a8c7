"""A real Kafka broker, alone and with little memory. Its jars come from Maven, once."""

from __future__ import annotations

import fcntl
import os
import shutil
import socket
import struct
import subprocess
from pathlib import Path

from tests.integrations.grpc.certificates import make_certificates
from tests.support.services.server import ServiceMissing, ServiceProcess, kept_port

__all__ = ["PASSWORD", "USER", "KafkaBroker", "jars"]

VERSION = "4.4.0"
HERE = Path(__file__).parent
CLUSTER = "AAAAAAAAAAAAAAAAAAAAAQ"  # 16 bytes in base64
JAVA = ("java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dlog4j2.level=WARN")
SETTINGS = {
    "process.roles": "broker,controller",
    "node.id": "1",
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": "0",
    "group.min.session.timeout.ms": "500",  # tests kill members, and wait until others know
    "log.cleaner.backoff.ms": "200",  # tests wait for compaction
    "log.cleaner.dedupe.buffer.size": "2097152",  # the usual one takes half of the memory
    **dict.fromkeys(
        (
            *("offsets.topic.num.partitions", "offsets.topic.replication.factor"),
            *("transaction.state.log.num.partitions", "transaction.state.log.min.isr"),
            "transaction.state.log.replication.factor",
        ),
        "1",  # one broker has them all, and fewer partitions are made sooner
    ),
}
_METADATA = struct.pack(">ihhihi?", 15, 3, 4, 0, -1, 0, False)  # a request for no topics
USER, PASSWORD = "shop", "right"  # who has no permissions until a test grants some


def jars() -> Path:
    """Return the folder with Kafka's jars, which are fetched the first time."""
    for program in ("java", "mvn"):
        if shutil.which(program) is None:
            raise ServiceMissing(
                f"a real Kafka needs {program}: apt-get install openjdk-17-jre-headless maven"
            )
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    folder = cache / "holon-tests" / f"kafka-{VERSION}"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # tests run in several processes
        if not (folder / "complete").exists():
            command = ["mvn", "-q", "-B", "-f", str(HERE / "kafka.xml"), f"-Dkafka={VERSION}"]
            command += ["dependency:copy-dependencies", "-DincludeScope=runtime"]
            fetched = subprocess.run(
                [*command, f"-DoutputDirectory={folder}"], capture_output=True, check=False
            )
            if fetched.returncode:
                text = fetched.stdout[-2000:].decode(errors="replace")
                raise ServiceMissing(f"Kafka could not be fetched:\n{text}")
            (folder / "complete").touch()
    return folder


def _logins(folder: Path) -> dict[str, str]:
    """Return the settings of a listener with logins over TLS. Only its clients are subject to
    ACLs.
    """
    make_certificates(folder)
    keystore = folder / "keystore.pem"
    keystore.write_text("".join((folder / f"server.{end}").read_text() for end in ("key", "pem")))
    module = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    unsigned_tokens = (
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
        ' unsecuredLoginStringClaim_sub="broker";'
    )
    return {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,TLS:SASL_SSL",
        "inter.broker.listener.name": "PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER",
        "listener.name.tls.oauthbearer.sasl.jaas.config": unsigned_tokens,
        "listener.name.tls.scram-sha-512.sasl.jaas.config": module,
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": str(keystore),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }


class KafkaBroker(ServiceProcess):
    """A broker that is its own controller. With `has_logins` it also listens at `tls_address`, with
    a certificate of the authority `cafile`. With `joins`, it is the second broker of that one.
    """

    def __init__(
        self, folder: Path, *, has_logins: bool = False, joins: KafkaBroker | None = None
    ) -> None:
        self.port = kept_port(self)
        self.controller: int = kept_port(self) if joins is None else joins.controller
        self.address = f"127.0.0.1:{self.port}"
        settings, listeners, users = dict(SETTINGS), f"PLAINTEXT://{self.address}", list[str]()
        if has_logins:
            self.tls_address, self.cafile = f"127.0.0.1:{kept_port(self)}", str(folder / "ca.pem")
            settings |= _logins(folder)
            listeners += f",TLS://{self.tls_address}"
            users = ["--add-scram", f"SCRAM-SHA-512=[name={USER},password={PASSWORD}]"]
        settings |= {
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{self.controller}",
            "advertised.listeners": listeners,
            "controller.quorum.voters": f"1@127.0.0.1:{self.controller}",
            "log.dirs": str(folder / "data"),
        }
        if joins is not None:
            settings |= {"process.roles": "broker", "node.id": "2", "listeners": listeners}
        config = folder / "server.properties"
        config.write_text("".join(f"{k}={v}\n" for k, v in settings.items()))
        java = [*JAVA, "-cp", f"{jars()}/*"]
        format_log = [*java, "kafka.tools.StorageTool", "format", "-t", CLUSTER, "-c", str(config)]
        subprocess.run([*format_log, *users], check=True, capture_output=True)
        super().__init__(folder, [*java, "kafka.Kafka", str(config)])

    def answers(self) -> bool:
        """Return whether the broker counts itself among those that live. An open port says less."""
        try:
            with socket.create_connection(("127.0.0.1", self.port), timeout=2) as connection:
                connection.sendall(_METADATA)
                answer = connection.makefile("rb").read(16)
                return len(answer) == 16 and struct.unpack(">iiii", answer)[3] > 0
        except OSError:
            return False

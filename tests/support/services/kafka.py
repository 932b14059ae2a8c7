"""A real Kafka broker, alone and with little memory. Its jars come from Maven, once."""

from __future__ import annotations

import fcntl
import os
import shutil
import socket
import struct
import subprocess
from pathlib import Path

from tests.support.services.server import ServiceMissing, ServiceProcess, kept_port

__all__ = ["KafkaBroker", "jars"]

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
_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 0, -1)  # a request that needs no login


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


def _login(name: str, password: str) -> dict[str, str]:
    """Return the settings with which clients need a name and a password."""
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    known = f'username="{name}" password="{password}" user_{name}="{password}"'
    return {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.plaintext.plain.sasl.jaas.config": f"{module} {known};",
    }


class KafkaBroker(ServiceProcess):
    """A broker that is its own controller. With `login`, a name and a password, clients need it."""

    def __init__(self, folder: Path, *, login: tuple[str, str] | None = None) -> None:
        self._needs_login = login is not None
        self.port, controller = kept_port(self), kept_port(self)
        self.address = f"127.0.0.1:{self.port}"
        places = {
            "listeners": f"PLAINTEXT://{self.address},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": f"PLAINTEXT://{self.address}",
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "log.dirs": str(folder / "data"),
        }
        settings = SETTINGS | places | ({} if login is None else _login(*login))
        config = folder / "server.properties"
        config.write_text("".join(f"{k}={v}\n" for k, v in settings.items()))
        java = [*JAVA, "-cp", f"{jars()}/*"]
        format_log = [*java, "kafka.tools.StorageTool", "format", "-t", CLUSTER, "-c", str(config)]
        subprocess.run(format_log, check=True, capture_output=True)
        super().__init__(folder, [*java, "kafka.Kafka", str(config)])

    def answers(self) -> bool:
        """Return whether the broker counts itself among those that live. An open port says less."""
        try:
            with socket.create_connection(("127.0.0.1", self.port), timeout=2) as connection:
                connection.sendall(_VERSIONS if self._needs_login else _METADATA)
                answer = connection.makefile("rb").read(16)
                if self._needs_login:
                    return len(answer) == 16 and struct.unpack(">iih", answer[:10])[2] == 0
                return len(answer) == 16 and struct.unpack(">iiii", answer)[3] > 0
        except OSError:
            return False

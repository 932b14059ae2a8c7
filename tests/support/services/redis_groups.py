"""Several real servers of Redis: a cluster, and a primary whose replica Sentinel promotes."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from urllib.parse import quote

from redis import Redis
from redis.crc import key_slot
from redis.exceptions import RedisError, ResponseError

from tests.support.services.redis import RedisServer, server_program
from tests.support.services.server import ServiceProcess, kept_port

__all__ = ["RedisCluster", "RedisWithSentinel"]

SLOTS = 16_384
READY_S = 30.0
PASSWORD, OF_SENTINEL = "p@ss,word", "watch"


class RedisCluster:
    """Three primaries, each with a third of the keys, and with a replica if `replicas` is set."""

    def __init__(self, folder: Path, *, replicas: bool = False) -> None:
        self.nodes = []
        for number in range(6 if replicas else 3):
            place = folder / f"node-{number}"
            place.mkdir()
            bus = kept_port(self)
            options = ["--cluster-enabled", "yes", "--cluster-port", str(bus)]
            if replicas:
                options += ["--cluster-node-timeout", "2000", "--repl-diskless-sync-delay", "0"]
                options += ["--cluster-replica-validity-factor", "0"]
            self.nodes.append((RedisServer(place, *options), bus))
        self.url = "redis+cluster://" + ",".join(node.address for node, _ in self.nodes)

    def start(self) -> None:
        """Start all nodes, and wait until they know each other."""
        servers = [node for node, _ in self.nodes]
        for number, node in enumerate(servers):
            node.start()
            if number < 3:
                first, last = SLOTS * number // 3, SLOTS * (number + 1) // 3 - 1
                node.command("CLUSTER", "ADDSLOTSRANGE", first, last)
            node.command("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
            for other, bus in self.nodes[:number]:
                node.command("CLUSTER", "MEET", "127.0.0.1", other.port, bus)
        for primary, replica in zip(servers, servers[3:], strict=False):
            name = primary.command("CLUSTER", "MYID")
            _wait(lambda at=replica, name=name: name in at.command("CLUSTER", "NODES"))
            replica.command("CLUSTER", "REPLICATE", name)
        for node in servers:
            _wait(lambda node=node: self._is_whole(node))
        for replica in servers[3:]:
            _wait(lambda at=replica: at.command("ROLE")[3] == "connected")

    def _is_whole(self, node: RedisServer) -> bool:
        lines = node.command("CLUSTER", "NODES")
        counts = lines.count("master"), lines.count("slave")
        is_ok = "cluster_state:ok" in node.command("CLUSTER", "INFO")
        return is_ok and counts == (3, len(self.nodes) - 3)

    def _shard_of(self, key: str) -> list[RedisServer]:
        """Return the running nodes that have a key."""
        slot = key_slot(key.encode())
        number = next(n for n in range(3) if slot < SLOTS * (n + 1) // 3)
        shard = [node for node, _ in self.nodes[number::3]]
        return [node for node in shard if node.process and node.process.poll() is None]

    def primary_of(self, key: str) -> RedisServer:
        """Return the primary that has a key now."""
        return next(node for node in self._shard_of(key) if _is_primary(node))

    def replica_of(self, key: str) -> RedisServer:
        """Return the replica that has a key now."""
        return next(node for node in self._shard_of(key) if not _is_primary(node))

    def wait_for_replica(self, key: str) -> None:
        """Wait until the replica has what was written to the primary of a key."""
        _wait_for_replica(self.primary_of(key), self.replica_of(key))

    def fail_over(self, key: str) -> None:
        """Promote the replica of a key, as an operator does, and wait for that."""
        primary, replica = self.primary_of(key), self.replica_of(key)
        replica.command("CLUSTER", "FAILOVER")
        _wait(lambda: _is_primary(replica) and not _is_primary(primary))
        _wait(lambda: primary.command("ROLE")[3] == "connected")
        name = replica.command("CLUSTER", "MYID")
        for node, _ in self.nodes:  # each has to know, or it would not vote in the next failover
            if node.process and node.process.poll() is None:
                _wait(lambda at=node: f"slave {name}" in at.command("CLUSTER", "NODES"))

    def stop(self) -> None:
        """End all nodes."""
        for node, _ in self.nodes:
            node.kill()


def _is_primary(server: RedisServer) -> bool:
    return bool(server.command("ROLE")[0] == "master")


def _wait_for_replica(primary: RedisServer, replica: RedisServer) -> None:
    offset = primary.command("ROLE")[1]
    _wait(lambda: replica.command("ROLE")[4] >= offset)


class RedisWithSentinel:
    """A primary, a replica, and a Sentinel that knows the primary as `shop`. All need passwords."""

    def __init__(self, folder: Path) -> None:
        places = [folder / name for name in ("primary", "replica", "sentinel")]
        for place in places:
            place.mkdir()
        login = (
            "--requirepass",
            PASSWORD,
            "--masterauth",
            PASSWORD,
            "--repl-diskless-sync-delay",
            "0",
        )
        self.primary = RedisServer(places[0], *login)
        self.replica = RedisServer(
            places[1], *login, "--replicaof", "127.0.0.1", str(self.primary.port)
        )
        port = kept_port(self)
        (places[2] / "sentinel.conf").write_text(
            f"port {port}\nbind 127.0.0.1\ndir {places[2]}\n"
            f"sentinel monitor shop 127.0.0.1 {self.primary.port} 1\n"
            f"sentinel auth-pass shop {PASSWORD}\nrequirepass {OF_SENTINEL}\n"
            "sentinel down-after-milliseconds shop 1500\n"
            "sentinel failover-timeout shop 2000\n"
        )
        command = [server_program(), str(places[2] / "sentinel.conf"), "--sentinel"]
        self.sentinel = _Sentinel(places[2], command, port)
        place = f":{quote(PASSWORD)}@127.0.0.1:{port}"
        self.url = f"redis+sentinel://{place}/shop?sentinel_password={OF_SENTINEL}"

    def start(self) -> None:
        """Start all, and wait until the replica is known."""
        for server in (self.primary, self.replica):
            server.start()
        with Redis(port=self.primary.port, password=PASSWORD, decode_responses=True) as client:
            _wait(lambda: client.info("replication").get("slave0", {}).get("state") == "online")
        self.sentinel.start()  # it asks for replicas at its start, and then only now and then
        with Redis(port=self.sentinel.port, password=OF_SENTINEL, decode_responses=True) as client:
            _wait(lambda: client.sentinel_master("shop")["num-slaves"] == 1)

    def current_primary(self) -> RedisServer:
        """Return the server that Sentinel names."""
        with Redis(port=self.sentinel.port, password=OF_SENTINEL, decode_responses=True) as client:
            port = client.sentinel_get_master_addr_by_name("shop")[1]
        return self.primary if port == self.primary.port else self.replica

    def kill_primary(self) -> None:
        """Kill the server that is the primary now."""
        self.current_primary().kill()

    def wait_for_replica(self) -> None:
        """Wait until the replica has what was written to the first primary."""
        _wait_for_replica(self.primary, self.replica)

    def fail_over(self) -> None:
        """Start a planned failover, as soon as Sentinel finds the replica fit for it."""

        def has_started() -> bool:
            try:
                client.execute_command("SENTINEL", "FAILOVER", "shop")
            except ResponseError as error:
                if "NOGOODSLAVE" not in str(error):
                    raise
                return False
            return True

        with Redis(port=self.sentinel.port, password=OF_SENTINEL) as client:
            _wait(has_started)

    def stop(self) -> None:
        """End all."""
        for server in (self.sentinel, self.replica, self.primary):
            server.kill()


class _Sentinel(ServiceProcess):
    def __init__(self, folder: Path, command: list[str], port: int) -> None:
        super().__init__(folder, command)
        self.port = port

    def answers(self) -> bool:
        """See `ServiceProcess`."""
        try:
            with Redis(port=self.port, password=OF_SENTINEL) as client:
                return bool(client.ping())
        except RedisError, OSError:
            return False


def _wait(condition: Callable[[], bool]) -> None:
    ends = time.monotonic() + READY_S
    while not condition():
        assert time.monotonic() < ends, "the servers do not find each other"
        time.sleep(0.02)

"""Several real servers of Redis: a cluster, and a primary whose replica Sentinel promotes."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

from redis import Redis
from redis.exceptions import RedisError

from tests.support.services.redis import RedisServer, server_program
from tests.support.services.server import ServiceProcess, kept_port

__all__ = ["RedisCluster", "RedisWithSentinel"]

SLOTS = 16_384
READY_S = 30.0
PASSWORD, OF_SENTINEL = "p@ss,word", "watch"


class RedisCluster:
    """Three nodes, each with a third of the keys."""

    def __init__(self, folder: Path) -> None:
        self.nodes = []
        for number in range(3):
            place = folder / f"node-{number}"
            place.mkdir()
            bus = kept_port(self)
            options = "--cluster-enabled", "yes", "--cluster-port", str(bus)
            self.nodes.append((RedisServer(place, *options), bus))
        self.url = f"redis+cluster://{self.nodes[0][0].address}"

    def start(self) -> None:
        """Start all nodes, and wait until they know each other."""
        for number, (node, _) in enumerate(self.nodes):
            node.start()
            with Redis(port=node.port) as client:
                first, last = SLOTS * number // 3, SLOTS * (number + 1) // 3 - 1
                client.execute_command("CLUSTER ADDSLOTSRANGE", first, last)
                client.execute_command("CLUSTER SET-CONFIG-EPOCH", number + 1)
                for other, bus in self.nodes[:number]:
                    client.execute_command("CLUSTER MEET", "127.0.0.1", other.port, bus)
        for node, _ in self.nodes:
            with Redis(port=node.port, decode_responses=True) as client:
                _wait(lambda client=client: _is_whole(client.execute_command("CLUSTER INFO")))

    def stop(self) -> None:
        """End all nodes."""
        for node, _ in self.nodes:
            node.stop()


def _is_whole(info: Any) -> bool:
    found = info if isinstance(info, dict) else dict(x.split(":") for x in info.split())
    return found["cluster_state"] == "ok" and found["cluster_known_nodes"] == "3"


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

    def kill_primary(self) -> None:
        """Kill the server that is the primary now."""
        with Redis(port=self.sentinel.port, password=OF_SENTINEL, decode_responses=True) as client:
            port = client.sentinel_get_master_addr_by_name("shop")[1]
        (self.primary if port == self.primary.port else self.replica).kill()

    def stop(self) -> None:
        """End all."""
        for server in (self.sentinel, self.replica, self.primary):
            server.stop()


class _Sentinel(ServiceProcess):
    def __init__(self, folder: Path, command: list[str], port: int) -> None:
        super().__init__(folder, command)
        self.port = port

    def answers(self) -> bool:
        """See `ServiceProcess`."""
        try:
            with Redis(port=self.port, password=OF_SENTINEL) as client:
                return bool(client.ping())
        except (RedisError, OSError):
            return False


def _wait(condition: Callable[[], bool]) -> None:
    ends = time.monotonic() + READY_S
    while not condition():
        assert time.monotonic() < ends, "the servers do not find each other"
        time.sleep(0.02)

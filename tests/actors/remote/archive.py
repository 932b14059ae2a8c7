"""A node that stores large values, or one that sends them, for tests with a proxy between them.

Both versions run this file, so it uses nothing newer than the last release. The arguments are the
node's role, the directory with the keys or "", and for the caller the archive's endpoint.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from typing import Any

from holon_transports.keys import write_key_pair
from holon_transports.security import Curve

from holon_actors import Actor, ActorSystem

HEARTBEAT = 20.0  # a link survives 30 s of silence
VALUES = 20
VALUE_BYTES = 70_000


class Archive(Actor):
    """Replies with the number of values that it has got, and with the value."""

    count = 0

    def receive(self, value: bytes, sender: Any) -> tuple[int, bytes]:
        self.count += 1
        return self.count, value


def write_keys(directory: Path) -> None:
    """Write the keys of both nodes, with the public ones in `known`."""
    (directory / "known").mkdir(mode=0o700)
    for name in ("archive", "caller"):
        public_path = write_key_pair(directory, name).public_path
        public_path.rename(directory / "known" / public_path.name)


async def _send_values(system: ActorSystem, endpoint: str) -> list[int]:
    """Return the number that the archive has given to each value."""
    archive = system.ref(f"holon://archive@{endpoint}/user/archive")
    replies = await asyncio.gather(*(archive.ask(bytes(VALUE_BYTES), 60) for _ in range(VALUES)))
    return [number for number, _ in replies]


async def _run(role: str, keys: str, endpoint: str = "") -> None:
    security = Curve(Path(keys, f"{role}.key_secret"), Path(keys, "known")) if keys else None
    bind = "tcp://127.0.0.1:0" if role == "archive" else None
    async with ActorSystem(
        role, bind=bind, security=security, heartbeat=HEARTBEAT, attach=False, slow_handler=60
    ) as system:
        if role == "archive":
            system.spawn(Archive, name="archive")
        print(system.endpoint, flush=True)  # noqa: T201
        while await asyncio.to_thread(sys.stdin.readline):
            print(await _send_values(system, endpoint), flush=True)  # noqa: T201


def main() -> None:
    """Run the node until its input ends. A caller sends its values once for each line."""
    asyncio.run(_run(*sys.argv[1:]))

"""A node that holds the GIL until it gets a byte: `python busy_child.py ENDPOINT [KEYS]`.

It does so at its start, and for each message "hold".
"""

from __future__ import annotations

import asyncio
import ctypes
import sys
from typing import Any

from holon_actors import Actor, ActorSystem, Curve
from tests.actors.kit import PATIENT


def hold_the_gil() -> None:
    ctypes.PyDLL(None).read(0, ctypes.create_string_buffer(1), 1)


class Holder(Actor):
    def receive(self, message: Any, sender: Any) -> Any:
        if message == "hold":
            hold_the_gil()
        return message


async def main(endpoint: str, keys: str = "") -> None:
    security = Curve(key=f"{keys}/there.key_secret", authorized=keys) if keys else None
    async with ActorSystem(
        "there", bind=endpoint, security=security, attach=False, **PATIENT
    ) as system:
        system.spawn(Holder, name="holder")
        print(system.endpoint, flush=True)  # noqa: T201
        hold_the_gil()
        await asyncio.sleep(600)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))

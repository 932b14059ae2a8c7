"""Runs the nodes that the soak test kills. SIGTERM asks a node to leave in order."""

from __future__ import annotations

import asyncio
import signal

from holon_actors import ActorSystem
from tests.soak.nodes import Caller, Desk
from tests.support.forked_nodes import main


async def live(name: str, endpoint: str, heartbeat: str) -> None:
    leaving = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, leaving.set)
    async with ActorSystem(name, bind=endpoint, heartbeat=float(heartbeat), attach=False) as system:
        system.spawn(Desk, name="desk")
        system.spawn(Caller, name="caller")
        await leaving.wait()


if __name__ == "__main__":
    main(live)

"""A home in a child interpreter. For each input line, it prints its actor's pid and failures."""

from __future__ import annotations

import asyncio
import sys

from holon_actors import ActorSystem, Remote
from tests.actors.placement.kit import Do, Work, Worker


async def serve(hosts: list[str]) -> None:
    async with ActorSystem("home", attach=False, ask_timeout=60) as system:
        ref = system.spawn(Worker, dispatcher=Remote(*hosts))
        # The host reports this long handler to the home.
        await ref.ask(Do("tell_self", Work(0, 1.2)))
        while await asyncio.to_thread(sys.stdin.readline):
            pid, *_ = await ref.ask(Do("locate"))
            sys.stdout.write(f"{pid} {system.statistics().failures}\n")
            sys.stdout.flush()


def main() -> None:
    asyncio.run(serve(sys.argv[1:]))

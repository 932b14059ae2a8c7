"""A program for any release: it dials a node, and prints why that has failed."""

import asyncio
import sys

from holon_actors import ActorSystem, NodeUnreachable


async def dial(url: str) -> None:
    async with ActorSystem("dialler") as system:
        try:
            await system.connect(url, 60)
        except NodeUnreachable as error:
            sys.stdout.write(str(error))


def main() -> None:
    asyncio.run(dial(sys.argv[1]))

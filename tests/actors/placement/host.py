"""A host in a child interpreter. It prints its endpoint, and shuts down when its input ends."""

from __future__ import annotations

import asyncio
import logging
import sys

from holon_actors import ActorSystem


async def serve(seeds: list[str]) -> None:
    logging.basicConfig(level=logging.WARNING)
    async with ActorSystem("host", bind="tcp://127.0.0.1:0", attach=False) as system:
        if seeds:
            await system.cluster.join(seeds, 30)
        sys.stdout.write(f"tcp://{system.endpoint}\n")
        sys.stdout.flush()
        await asyncio.to_thread(sys.stdin.read)


def main() -> None:
    import tests.actors.placement.kit  # noqa: F401  # It has the classes to host.

    asyncio.run(serve([each for each in sys.argv[1:] if each.startswith("tcp://")]))


if __name__ == "__main__":
    main()

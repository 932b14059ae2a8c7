"""A consumer in a process of its own, to be killed: `python -m ... URL`. Doubles numbers."""

from __future__ import annotations

import asyncio
import sys

from holon_actors import flow
from holon_actors.integrations.redis import RedisStreamConsumer


@flow(isolation="inline")
def double(x: int) -> int:
    """Double a number."""
    if x < 0:
        raise ValueError("a negative number")
    return 2 * x


async def main() -> None:
    """Run until killed."""
    consumer = RedisStreamConsumer(
        url=sys.argv[1],
        stream="in",
        group="g",
        flow=double,
        output="out",
        dlq="dead",
        max_attempts=1,
        min_idle=1.0,
        concurrency=100,
    )
    await consumer.run()


if __name__ == "__main__":
    asyncio.run(main())

"""A time limit for a write that applies only while the write makes no progress."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

_RESOLUTION = 0.05  # The timer is moved only once this part of the limit has passed.


@asynccontextmanager
async def silence_limit(
    limit_s: float, on_extension: Callable[[], None] = lambda: None
) -> AsyncIterator[Callable[[], None]]:
    """Yield a function that notes progress. Raises `TimeoutError` after `limit_s` without any.

    `on_extension` is called whenever progress has extended the limit, which only a long write does.
    """
    clock = asyncio.get_running_loop().time
    move_at = clock() + limit_s * _RESOLUTION

    def note_progress() -> None:
        nonlocal move_at
        now = clock()
        if now >= move_at and not timeout.expired():
            move_at = now + limit_s * _RESOLUTION
            timeout.reschedule(now + limit_s)
            on_extension()

    async with asyncio.timeout(limit_s) as timeout:
        yield note_progress

"""Protects a short step, such as opening a listener, from being cancelled halfway."""

import asyncio
from collections.abc import Awaitable

from holon_actors.util.loops.asyncio_private import quiet_shield


async def whole[T](step: Awaitable[T]) -> T:
    """Await a short step. A cancellation is raised only after its end.

    A listener whose start is cancelled midway cannot be closed, in asyncio and in gRPC.
    """
    task = asyncio.ensure_future(step)
    try:
        return await quiet_shield(task)
    except asyncio.CancelledError:
        await asyncio.gather(task, return_exceptions=True)
        raise

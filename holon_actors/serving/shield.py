"""Protects a short step, such as opening a listener, from being cancelled halfway."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import TypeVar

from holon_actors.util.loops.asyncio_private import quiet_shield

T = TypeVar("T")


async def whole(step: Awaitable[T]) -> T:
    """Await a short step. A cancellation is raised only after its end.

    A listener whose start is cancelled midway cannot be closed, in asyncio and in gRPC.
    """
    task = asyncio.ensure_future(step)
    try:
        return await quiet_shield(task)
    except asyncio.CancelledError:
        await asyncio.gather(task, return_exceptions=True)
        raise

"""Checks that a client outlives the event loops that use it, and keeps none of them."""

from __future__ import annotations

import asyncio
import gc
import time
import weakref
from collections.abc import Awaitable, Callable
from typing import Any


def results_on_new_loops(call: Callable[[int], Awaitable[Any]], count: int = 3) -> list[Any]:
    """Make each call in an `asyncio.run` of its own. Fails if a loop stays in memory."""
    loops: weakref.WeakSet[asyncio.AbstractEventLoop] = weakref.WeakSet()

    async def request(number: int) -> Any:
        loops.add(asyncio.get_running_loop())
        return await call(number)

    results = [asyncio.run(request(number)) for number in range(count)]
    gc.collect()
    deadline = time.monotonic() + 30
    while loops and time.monotonic() < deadline:  # a thread may still hold its last request
        time.sleep(0.01)
        gc.collect()
    assert not loops
    return results

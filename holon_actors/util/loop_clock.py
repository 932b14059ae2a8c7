"""The time of an event loop, precise enough to measure a short call."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

__all__ = ["precise_clock"]


def precise_clock(loop: asyncio.AbstractEventLoop) -> Callable[[], float]:
    """Return a clock with the time of `loop`, which any thread may read.

    uvloop's own counts whole milliseconds of the monotonic clock, and reading it changes the loop.
    """
    if type(loop).__module__ == "uvloop" and abs(loop.time() - time.monotonic()) < 0.1:
        return time.monotonic
    return loop.time

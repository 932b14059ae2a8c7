"""The time of an event loop: whether it is simulated, and a clock for short calls."""

import asyncio
import time
from collections.abc import Callable


def is_simulated(loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether an event loop is that of a simulation, which has no threads or processes."""
    platform = getattr(loop, "holon_platform", None)
    return platform is not None and not getattr(platform, "is_real", False)


def precise_clock(loop: asyncio.AbstractEventLoop) -> Callable[[], float]:
    """Return a clock with the time of `loop`, which any thread may read.

    uvloop's own clock counts whole milliseconds, and reading it changes the state of the loop.
    """
    if type(loop).__module__ == "uvloop" and abs(loop.time() - time.monotonic()) < 0.1:
        return time.monotonic
    return loop.time

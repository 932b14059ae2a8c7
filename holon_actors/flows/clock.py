"""The clock and the randomness of flows. Retries, caches and timeouts use this module, not the
system, so that tests can replace both.

Synchronous flows use the current `FlowClock`. Async flows use the time and the sleep of the running
event loop, so they also run on a loop with virtual time; they take only the jitter from here.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from asyncio import Timeout


class FlowClock(Protocol):
    """The time and randomness that synchronous flows use.

    To test retries and timeouts without waiting, override `monotonic`, `sleep` and `random` in a
    subclass, and call the flow inside `with using_clock(clock):`.
    """

    def monotonic(self) -> float:
        """Return the seconds since an arbitrary fixed moment. Never decreases."""
        ...

    def sleep(self, seconds: float) -> None:
        """Block the calling thread for `seconds`."""
        ...

    def random(self) -> float:
        """Return a random number in [0, 1), for jitter."""
        ...


class SystemClock:
    """The system's clock and the randomness of the operating system."""

    __slots__ = ()

    def monotonic(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def random(self) -> float:
        # 53 bits, the precision of a float. The random module is slow to import.
        return (int.from_bytes(os.urandom(7), "big") >> 3) / (1 << 53)


ambient_clock: ContextVar[FlowClock] = ContextVar("holon_flow_clock", default=SystemClock())  # noqa: B039


# The time limits around the running code, outermost first. None, unless a debugger wants to know
# them, to stop them while the flow is paused.
time_limits: ContextVar[tuple[Timeout, ...] | None] = ContextVar("holon_time_limits", default=None)


def unix_time() -> float:
    """Return the seconds since 1970. A simulation has a time of its own."""
    return time.time()


def current_clock() -> FlowClock:
    """Return the clock of the current context."""
    return ambient_clock.get()


@contextmanager
def using_clock(clock: FlowClock) -> Iterator[FlowClock]:
    """Use `clock` within the block, also in threads and tasks that copy its context."""
    token = ambient_clock.set(clock)
    try:
        yield clock
    finally:
        ambient_clock.reset(token)

"""The clock and the randomness of flows. Retries, caches and timeouts use this module, not the
system, so that tests can replace both.

Synchronous flows use the current `FlowClock`. Async flows use the time and the sleep of the running
event loop, so they also run on a loop with virtual time; they take only the jitter from here.

`now` tells the time of day to the user's code. A *durable function* runs as a job of a store. Each
flow that it calls is a *step*, whose result is recorded. A *replay* runs the function again, with
the recorded results.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Protocol

from holon_actors.flows.running import current_step

if TYPE_CHECKING:
    from asyncio import Timeout


Clock = Callable[[], float]  # returns the seconds since 1970

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

# The store's clock. It is set while a step of a job or a stored actor runs.
store_clock: ContextVar[Clock | None] = ContextVar("holon_store_clock", default=None)
# The clock of a durable function, which tells the same times in every replay.
function_clock: ContextVar[Clock | None] = ContextVar("holon_function_clock", default=None)

_test_clock: Clock | None = None


def now() -> datetime:
    """Return the current time in UTC. Unlike `datetime.now`, it is safe in a durable function, and
    follows the clock of a `TestEngine`.

    In a durable function it is when the latest step or wait ended, or else when the job first
    started, and so the same in every replay. In steps and stored actors it is the time of the
    store. Elsewhere it is that of the open `TestEngine`, or of the system.
    """
    step = current_step.get()
    is_in_durable_function = step is not None and step.key is None
    clock = function_clock.get() if is_in_durable_function else None
    clock = clock or store_clock.get() or _test_clock
    if clock is None:
        offset_s = 0.0 if step is None else step.clock_offset_s
        return datetime.fromtimestamp(time.time() + offset_s, UTC)
    if _test_clock is not None:
        return whole_milliseconds(clock())
    return datetime.fromtimestamp(clock(), UTC)


def whole_milliseconds(seconds: float) -> datetime:
    """Return a time of a test's clock, without the microseconds that only keep events in order."""
    return _EPOCH + timedelta(milliseconds=round(seconds * 1e6) // 1_000)


def use_test_clock(clock: Clock | None) -> None:
    """Let all threads use a test's clock in place of the system's. None restores the system's."""
    global _test_clock  # noqa: PLW0603
    _test_clock = clock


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
        # A float has a precision of 53 bits. The `random` module is not used, as it is slow to
        # import.
        return (int.from_bytes(os.urandom(7), "big") >> 3) / (1 << 53)


ambient_clock: ContextVar[FlowClock] = ContextVar("holon_flow_clock", default=SystemClock())  # noqa: B039


# The time limits around the running code, outermost first. They are tracked only for a debugger,
# which suspends them while the flow is paused. Otherwise the value is None.
time_limits: ContextVar[tuple[Timeout, ...] | None] = ContextVar("holon_time_limits", default=None)


def unix_time() -> float:
    """Return the seconds since 1970. A simulation has a time of its own."""
    return time.time()


def current_clock() -> FlowClock:
    """Return the clock that sync flows use: the system's, unless `using_clock` has replaced it."""
    return ambient_clock.get()


@contextmanager
def using_clock(clock: FlowClock) -> Iterator[FlowClock]:
    """Use `clock` within the block, also in threads and tasks that copy its context."""
    with ambient_clock.set(clock):
        yield clock

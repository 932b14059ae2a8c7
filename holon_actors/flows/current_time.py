"""`flows.now()`: the current time, by the clock that is right for the running code."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta

from holon_actors.flows.running import current_step

__all__ = ["function_clock", "now", "store_clock", "use_test_clock", "whole_milliseconds"]

Clock = Callable[[], float]  # returns the seconds since 1970

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

# That of the store, in the steps and entities of an engine.
store_clock: ContextVar[Clock | None] = ContextVar("holon_store_clock", default=None)
# That of a durable function, which has the same times in every replay.
function_clock: ContextVar[Clock | None] = ContextVar("holon_function_clock", default=None)

_test_clock: Clock | None = None


def now() -> datetime:
    """Return the current time in UTC. Unlike `datetime.now`, it is safe in a durable function, and
    follows the clock of a `TestEngine`.

    In a durable function it is when the latest step or wait ended, or else when the job first
    started, and so the same in every replay. In steps and entities it is the time of the store.
    Elsewhere it is that of the open `TestEngine`, or of the system.
    """
    step = current_step.get()
    clock = function_clock.get() if step is not None and step.key is None else None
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
    """Let all threads use the clock of a test in place of the system's, or end that."""
    global _test_clock  # noqa: PLW0603
    _test_clock = clock

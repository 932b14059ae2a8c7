"""A clock that moves only when it is told to, and the connections that follow it.

It is the clock of a `TestEngine`. Its times are whole milliseconds, plus some microseconds that
keep simultaneous events in order.
"""

import threading
from collections.abc import Callable
from contextvars import Context, copy_context
from dataclasses import dataclass

from holon_actors.persistence.connection import StoreConnection
from holon_actors.storage.store import Store

# A time up to this many microseconds behind a millisecond counts as that millisecond.
_ORDER_US = 200


@dataclass(slots=True, eq=False)
class _Timer:
    timers: dict[_Timer, None]  # all pending timers of the clock, as an ordered set
    due: float
    callback: Callable[[], None]
    context: Context
    # Whether a job waits for the timer. Other timers only free memory or repeat a check.
    is_awaited: bool

    def cancel(self) -> None:
        """Prevent the call."""
        self.timers.pop(self, None)


class VirtualClock:
    """Seconds since 1970. Any thread may read it. Its timers belong to the engine's event loop."""

    def __init__(self, start: float) -> None:
        self._us = round(start * 1e6) // 1_000 * 1_000
        self._lock = threading.Lock()
        self._timers: dict[_Timer, None] = {}

    def now(self) -> float:
        """Return the time."""
        return self._us / 1e6

    def millisecond(self) -> float:
        """Return the time without its microseconds, so that these do not add up."""
        return self._us // 1_000 / 1e3

    def tick(self) -> float:
        """Return a time that no earlier call has returned."""
        with self._lock:
            self._us += 2
            return self.now()

    def move_to(self, time: float) -> None:
        """Set the clock, unless it is past that time."""
        with self._lock:
            self._us = max(self._us, round(time * 1e6))

    def pass_timer(self, due: float) -> None:
        """Set the clock to just behind the time of a timer."""
        us = round(due * 1e6) + 3  # The row of a timer has a slightly later time than the timer.
        if us % 1_000 >= _ORDER_US:
            us += 1_000 - us % 1_000  # Round up to the next millisecond.
        self.move_to(us / 1e6)

    def add_timer(
        self, due: float, callback: Callable[[], None], context: Context | None, *, is_awaited: bool
    ) -> _Timer:
        """Have `fire_timers` make a call once the clock has reached a time."""
        context = copy_context() if context is None else context
        timer = _Timer(self._timers, due, callback, context, is_awaited)
        self._timers[timer] = None
        return timer

    def awaited_times(self) -> list[float]:
        """Return the times of the timers that jobs wait for."""
        return [timer.due for timer in self._timers if timer.is_awaited]

    def has_due_timers(self) -> bool:
        """Return whether `fire_timers` would make a call."""
        now = self.now()
        return any(timer.due <= now for timer in self._timers)

    def fire_timers(self) -> None:
        """Make the calls that are due, in the order of their times."""
        now = self.now()
        due_timers = [timer for timer in self._timers if timer.due <= now]
        for timer in sorted(due_timers, key=lambda timer: timer.due):
            if timer in self._timers:
                timer.cancel()
                timer.context.copy().run(timer.callback)


class VirtualConnection(StoreConnection):
    """A connection that knows the time of its store exactly, and has its timers on that clock."""

    has_other_engines = False

    def __init__(self, store: Store, context: Context | None, clock: VirtualClock) -> None:
        super().__init__(store, context)
        self.local_time = clock.now
        self._virtual = clock

    def now(self) -> float:
        """See `StoreConnection.now`."""
        return self._virtual.now()

    def in_seconds(self, seconds: float) -> float:
        """See `StoreConnection.in_seconds`."""
        return self._virtual.now() + seconds

    def due_in(self, seconds: float) -> float:
        """See `StoreConnection.due_in`."""
        return self._virtual.millisecond() + seconds

    def ordered(self, now: float) -> float:
        """See `StoreConnection.ordered`. It also holds between the connections of a store."""
        self._virtual.move_to(now)
        return self._virtual.tick()

    def call_at(self, due: float, callback: Callable[[], None], context: Context) -> _Timer:
        """See `StoreConnection.call_at`."""
        return self._virtual.add_timer(due, callback, context, is_awaited=True)

    def call_later(
        self, delay_s: float, callback: Callable[[], None], context: Context | None = None
    ) -> _Timer:
        """See `StoreConnection.call_later`."""
        return self._virtual.add_timer(self.now() + delay_s, callback, context, is_awaited=False)

    def poll_until(self, delay_s: float, callback: Callable[[], None]) -> _Timer:
        """See `StoreConnection.poll_until`. No other engine can change anything meanwhile."""
        return self._virtual.add_timer(self.now() + delay_s, callback, None, is_awaited=True)

"""Virtual time: the part of the simulation's event loop that keeps the clock and the timers.

Time stands still while callbacks run, and moves only from timer to timer. The order of callbacks is
decided in `loop`. The clock of a node may be early, late, fast or slow. A timer follows the clock
of the node in whose context it runs.

*True* time is the simulation's own, which is the same for all nodes. A `Life` is one simulated node
from a start to its crash, and `NODE` holds the life whose code is running.
"""

import asyncio
import contextvars
import heapq
import math
from collections import deque
from collections.abc import Callable
from typing import Any

from holon_actors.testing._loop.fences import FencedLoop
from holon_actors.testing._loop.life import NODE, Life
from holon_actors.util.private_names import missing_private_name

_NS = 1_000_000_000
_CANCELLED_KEPT = 64  # with fewer cancelled timers the heap is not cleaned up
# The private members of `BaseEventLoop` that the simulation's loops inherit or override.
_INHERITED_MEMBERS = (
    "_asyncgen_finalizer_hook",
    "_check_closed",
    "_closed",
    "_debug",
    "_ready",
    "_run_once",
    "_stopping",
    "_task_factory",
    "_timer_handle_cancelled",
)


class _Timer(asyncio.TimerHandle):
    __slots__ = ()
    _scheduled: bool  # True while the timer is in the heap


def _life(context: contextvars.Context | None) -> Life | None:
    """Return the life of the node whose clock a timer follows: the node of the callback."""
    return NODE.get() if context is None else context.get(NODE)


class VirtualTimeLoop(FencedLoop):
    """An event loop whose time is counted in whole nanoseconds, from 0."""

    _ready: deque[asyncio.Handle]

    def __init__(self) -> None:
        super().__init__()
        self._check_inherited_members()
        self._now_ns = 0
        # A heap of (due time, number, timer). Plain tuples compare faster than timers.
        self._timers: list[tuple[int, int, _Timer]] = []
        self._timer_number = 0
        self._timers_cancelled = 0
        self._skewed = False  # True once the clock of a node has been changed

    def _check_inherited_members(self) -> None:
        for name in _INHERITED_MEMBERS:
            if name not in vars(self) and not hasattr(asyncio.BaseEventLoop, name):
                raise missing_private_name("asyncio", f"BaseEventLoop.{name}", "a simulation")

    def time(self) -> float:
        """Return the virtual seconds since the start, by the clock of the node whose code is
        running.
        """
        life = NODE.get() if self._skewed else None
        if life is not None:
            return life.clock.local(self._now_ns) / _NS
        return self._now_ns / _NS

    @property
    def now_ns(self) -> int:
        """The virtual nanoseconds since the start. Skewed clocks of nodes do not matter."""
        return self._now_ns

    def call_later[*Ts](
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        if delay is None:
            raise TypeError("delay must not be None")
        if delay * _NS == math.inf:
            return self._set_timer(math.inf, math.inf, callback, args, context)
        now_ns = self._now_ns
        wait_ns = round(delay * _NS)
        life = _life(context) if self._skewed else None
        if life is not None:
            due_ns = now_ns + life.clock.lasting(wait_ns)
            when = (life.clock.local(now_ns) + wait_ns) / _NS
            return self._set_timer(due_ns, when, callback, args, context)
        due_ns = now_ns + wait_ns
        return self._set_timer(due_ns, due_ns / _NS, callback, args, context)

    def call_at[*Ts](
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        if when is None:
            raise TypeError("when cannot be None")
        due_ns = math.inf if when * _NS == math.inf else round(when * _NS)
        # Rounded up: if a timer fired early by time(), its callback might set the timer again.
        if due_ns / _NS < when:
            due_ns += 1
        life = _life(context) if self._skewed else None
        if life is not None and due_ns != math.inf:
            return self._set_timer(life.clock.true(int(due_ns)), when, callback, args, context)
        return self._set_timer(due_ns, due_ns / _NS, callback, args, context)

    def call_at_ns[*Ts](
        self,
        due_ns: int,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context,
    ) -> asyncio.TimerHandle:
        """Call `callback` at a true time, independent of the clock of the context's node."""
        return self._set_timer(due_ns, due_ns / _NS, callback, args, context)

    def clock_of(self, life: Life | None) -> Callable[[], float]:
        """Return a function that reads the clock of a node, from any code. Without a node it reads
        the true time.
        """

        def read() -> float:
            now_ns = self._now_ns
            if self._skewed and life is not None:
                now_ns = life.clock.local(now_ns)
            return now_ns / _NS

        return read

    def _set_timer(
        self,
        due_ns: float,
        when: float,
        callback: Callable[..., object],
        args: tuple[Any, ...],
        context: contextvars.Context | None,
    ) -> asyncio.TimerHandle:
        self._check_closed()  # type: ignore[attr-defined]
        timer = _Timer(when, callback, args, self, context)
        if isinstance(due_ns, int):
            # The number keeps timers for the same instant in the order in which they were set.
            self._timer_number += 1
            heapq.heappush(self._timers, (due_ns, self._timer_number, timer))
            timer._scheduled = True
        return timer

    def _timer_handle_cancelled(self, handle: _Timer) -> None:
        if not handle._scheduled:
            return
        self._timers_cancelled += 1
        if self._timers_cancelled > max(_CANCELLED_KEPT, len(self._timers) // 2):
            self._timers = [
                (due_ns, number, timer)
                for due_ns, number, timer in self._timers
                if not timer._cancelled
            ]
            heapq.heapify(self._timers)
            self._timers_cancelled = 0

    def _take_due_timers(self) -> None:
        timers = self._timers
        while timers and timers[0][0] <= self._now_ns:
            _, _, timer = heapq.heappop(timers)
            timer._scheduled = False
            if timer._cancelled:
                self._timers_cancelled -= 1
            else:
                self._ready.append(timer)

    def _next_due_ns(self) -> int | None:
        """Return the time of the next timer that is not cancelled, or None."""
        timers = self._timers
        while timers:
            due_ns, _, timer = timers[0]
            if not timer._cancelled:
                return due_ns
            heapq.heappop(timers)
            timer._scheduled = False
            self._timers_cancelled -= 1
        return None

    def close(self) -> None:
        self._timers.clear()
        super().close()

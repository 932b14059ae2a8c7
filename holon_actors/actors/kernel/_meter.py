"""Measures how long handlers take, once somebody wants to know.

Until then nothing is measured. `_observed.measure` makes the dispatcher of a system a
`MeteredDispatcher`, which notes the time of an actor's turn, and not of each message: the messages
of one turn are counted with the mean of their times. The time of a handler that waits is that until
its end.

To note a turn takes about as long as to handle a small message. If actors are busy, only some of
the turns are therefore noted, each for itself and those that were left out before it.

Actors with a thread of their own are not measured, nor is anything in a simulation, where time
stands still while a handler runs. The time of a process actor includes the way there and back.
"""

from __future__ import annotations

import types
from bisect import bisect_left
from collections.abc import Awaitable, Generator
from itertools import cycle
from typing import TYPE_CHECKING, Any, TypeVar

from holon_actors.actors.kernel._dispatcher import RUN_NOW, TURN_S, Dispatcher
from holon_actors.actors.kernel._gate import BUSY
from holon_actors.actors.kernel.envelopes import Envelope

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell

__all__ = ["BOUNDS_S", "HandlerTimes", "MeteredDispatcher"]

T = TypeVar("T")

# The upper bounds of the classes of handler times. One more class has what takes longer.
BOUNDS_S = tuple(float(f"{base}e{power}") for power in range(-6, 2) for base in (1, 2.5, 5))

_EXACT_TURNS = 32  # that are all noted, of those in one callback of the event loop
# The distances between the turns that are noted then. They differ, or of actors that take turns in
# a fixed order some would never be seen.
_GAPS = (7, 12, 3, 9, 14, 5, 10, 4)


class HandlerTimes:
    """The times of the handlers since the first call of `measure`, by the class of the actors."""

    __slots__ = ("counts", "seconds")

    def __init__(self) -> None:
        self.counts: dict[type, list[int]] = {}  # by class of times
        self.seconds: dict[type, float] = {}  # of all messages together

    def note(self, cls: type, messages: int, seconds: float, turns: int = 1) -> None:
        """Count the messages of a turn, which took so many seconds together. The turn stands for
        `turns` like it.
        """
        counts = self.counts.get(cls)
        if counts is None:
            counts = self.counts[cls] = [0] * (len(BOUNDS_S) + 1)
            self.seconds[cls] = 0.0
        counts[bisect_left(BOUNDS_S, seconds / messages)] += messages * turns
        self.seconds[cls] += seconds * turns


class MeteredDispatcher(Dispatcher):
    """A dispatcher that measures handlers. A plain one turns into it, so it has no fields."""

    __slots__ = ()

    @property
    def _times(self) -> HandlerTimes:
        assert self.times is not None
        return self.times

    def _run_ready(self) -> None:
        """Do what the base class does, and note the times of turns."""
        self._run_now_left = RUN_NOW
        ready, clock, run, note = self.ready, self.clock, self._run, self._times.note
        slow_s = self._slow_s
        gaps = cycle(_GAPS)
        exact = left = _EXACT_TURNS
        gap = 1  # turns that the next note stands for
        now = self.now = clock()
        end = now + TURN_S
        while ready:
            self.current = cell = ready.popleft()
            if cell._gate:
                messages = run(cell)
            else:
                context = cell._context
                messages = (cell._next_context() if context is None else context).run(run, cell)
            then = now
            self.now = now = clock()
            if now - then > slow_s and self._reported_at < then:
                self._report_slow(cell, now - then, messages)
            if cell._gate & BUSY:
                messages -= 1  # the last handler still waits, and is counted by `watched`
            else:
                cell._current = None
            left -= 1
            if exact or not left:
                if messages > 0:
                    note(cell._cls, messages, now - then, gap)
                if exact:
                    exact -= 1
                if not exact:
                    left = gap = next(gaps)
            if now > end:
                break

    def run_now(self, cell: Cell, envelope: Envelope) -> None:
        """Handle one message of an idle actor now."""
        began, before = self.clock(), cell._processed
        super().run_now(cell, envelope)
        if cell._processed > before and not cell._gate & BUSY:
            self._times.note(cell._cls, 1, self.now - began)

    @types.coroutine
    def watched(self, cell: Cell, awaitable: Awaitable[T]) -> Generator[Any, Any, T]:
        """Await on behalf of `cell`, and count the handler when it has ended."""
        began = cell._began
        try:
            result: T = yield from super().watched(cell, awaitable)
            return result
        finally:
            self._times.note(cell._cls, 1, self.clock() - began)

"""Limits how long turns and replays keep the event loop without a break.

Each of them may be short, but hundreds can be ready at once. Without a limit they delay all else on
the loop: commits, replies, timers, heartbeats of the actor system, and health checks. They would
also cost the lease of an engine whose store no lease keeper can open.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import Context
from heapq import heappop, heappush
from itertools import count
from math import inf

from holon_actors.actors.system import is_simulated

__all__ = ["TimeSlice"]

SLICE_S = 0.05  # in one iteration of the event loop; a commit takes several
_WOKEN = 64  # for one iteration


class TimeSlice:
    """The time of one iteration of the event loop. Work that finds it over waits in FIFO order."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, clock: Callable[[], float], context: Context
    ) -> None:
        self._loop = loop
        self._clock = clock
        self._context = context
        self._deadline = inf if is_simulated(loop) else None  # there, work takes no time
        self._is_scheduled = False
        self._arrivals = count()
        self._waiting: list[tuple[int, asyncio.Future[bool]]] = []

    def is_over(self) -> bool:
        """Return whether further work has to `wait`. The first call starts the slice."""
        if self._deadline is not None:
            return self._clock() > self._deadline
        self._deadline = self._clock() + SLICE_S
        self._renew_soon()
        return False

    async def wait(self) -> None:
        """Return when there is time for more work."""
        arrival = next(self._arrivals)
        is_first = False
        while self.is_over() and not is_first:  # or new work could always use up the slice
            future: asyncio.Future[bool] = self._loop.create_future()
            heappush(self._waiting, (arrival, future))
            is_first = await future

    def _renew_soon(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._renew, context=self._context)

    def _renew(self) -> None:
        self._deadline = None
        self._is_scheduled = False
        woken = 0
        while self._waiting and woken < _WOKEN:
            if not (future := heappop(self._waiting)[1]).done():
                future.set_result(woken == 0)
                woken += 1
        if woken:
            self._renew_soon()

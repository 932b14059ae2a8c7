"""Times out the asks to the entities of this process, with one timer for all of them.

An *activation* is one period in which an engine has an entity in memory.
"""

from __future__ import annotations

import asyncio
from math import inf

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.entities.messages import Reply

# After the timer of `Deadlines` has fired, it is set at least this far ahead.
_PRECISION_S = 0.01


class Deadlines:
    """The deadlines of the asks that wait for an activation on this event loop."""

    def __init__(self, connection: StoreConnection) -> None:
        self._loop = connection.loop
        # The timer runs in the connection's context, not in a caller's. In a simulation the context
        # selects the clock.
        self._context = connection._context
        self._waiting: dict[asyncio.Future[Reply], float] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = inf

    def add(self, reply: asyncio.Future[Reply], deadline: float) -> None:
        """Have a future fail with `TimeoutError` at a time, unless it is removed before."""
        self._waiting[reply] = deadline
        if deadline < self._timer_at:
            self._set_timer(deadline)

    def remove(self, reply: asyncio.Future[Reply]) -> None:
        """Forget a future."""
        del self._waiting[reply]

    def close(self) -> None:
        """Cancel the timer, unless an ask needs it."""
        self._set_timer(min(self._waiting.values(), default=inf))

    def _set_timer(self, deadline: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._timer_at = deadline
        if deadline != inf:
            self._timer = self._loop.call_at(deadline, self._expire, context=self._context.copy())

    def _expire(self) -> None:
        """Fail the asks whose deadline has come, and set the timer for the next deadline."""
        now = max(self._loop.time(), self._timer_at)
        next_deadline = inf
        for reply, deadline in self._waiting.items():
            if deadline > now:
                next_deadline = min(next_deadline, deadline)
            elif not reply.done():
                reply.set_exception(TimeoutError())
        self._set_timer(max(next_deadline, now + _PRECISION_S))

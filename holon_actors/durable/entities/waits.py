"""Interrupts asks that wait, for three reasons.

`Deadlines` times out the asks to local activations, with one timer for all of them. `ClosingWaits`
breaks a deadlock among entities that are being passivated. `RemoteCalls` gives up on an entity host
that has lost its lease.

An *entity host* is the part of an engine that keeps entities in memory. An *activation* is one
period in which it has an entity, and *passivation* ends that period. A *lease* is the row that an
engine keeps renewing to show that it is alive.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from math import inf
from typing import TypeVar

from holon_actors.durable.connection import POLL_S, StoreConnection
from holon_actors.durable.entities.messages import MOVED, Reply
from holon_actors.durable.entities.placement import Hosts
from holon_actors.durable.rows import Lease, Name, keys

T = TypeVar("T")

# After the timer of `Deadlines` has fired, it is set at least this far ahead.
_PRECISION_S = 0.01
_LEASE_CHECK_S = 2 * POLL_S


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


class ClosingWaits:
    """The asks of entities that wait until another entity of their entity host is passivated."""

    def __init__(self) -> None:
        # By asking entity: for each ask, the future that aborts its wait, and the asked entity.
        self._waits: dict[Name, dict[asyncio.Future[None], Name]] = {}

    async def wait(
        self,
        asking: Name,
        asked: Name,
        closed: asyncio.Future[None],
        is_stopping: Callable[[Name], bool],
    ) -> bool:
        """Wait for `closed`, and return True. If entities wait for each other in a cycle, the call
        of one that is in its `stopped` hook returns False early.
        """
        abandoned: asyncio.Future[None] = closed.get_loop().create_future()
        waits_of_caller = self._waits.setdefault(asking, {})
        waits_of_caller[abandoned] = asked
        try:
            for entity, wait in self._cycle(asking):
                if is_stopping(entity):
                    wait.set_result(None)
                    break
            await asyncio.wait([closed, abandoned], return_when=asyncio.FIRST_COMPLETED)
            return closed.done()
        finally:
            del waits_of_caller[abandoned]
            if not waits_of_caller:
                del self._waits[asking]

    def _cycle(self, first: Name) -> list[tuple[Name, asyncio.Future[None]]]:
        """Return waits that lead from an entity back to it, each with the entity that waits."""
        paths: dict[Name, list[tuple[Name, asyncio.Future[None]]]] = {first: []}
        pending = [first]
        for entity in pending:
            for wait, asked in self._waits.get(entity, {}).items():
                if wait.done():
                    continue
                if asked == first:
                    return [*paths[entity], (entity, wait)]
                if asked not in paths:
                    paths[asked] = [*paths[entity], (entity, wait)]
                    pending.append(asked)
        return []


class RemoteCalls:
    """The calls that wait for other entity hosts. A frozen process keeps its connections, so only
    the loss of its lease shows that no reply will come.
    """

    def __init__(self, connection: StoreConnection) -> None:
        self._connection = connection
        # The timeout of each call, with the engine that it calls.
        self._calls: dict[asyncio.Timeout, str] = {}
        # The timer for the next check of the leases, or the task of the check that is running.
        self._check: asyncio.TimerHandle | asyncio.Task[None] | None = None

    async def response(self, engine: str, call: Awaitable[T]) -> T | Reply:
        """Return the result of a call, or "moved" once its entity host has no lease."""
        limit = asyncio.timeout(None)
        try:
            async with limit:
                self._calls[limit] = engine
                if self._check is None:
                    self._check_later()
                return await call
        except TimeoutError:
            if not limit.expired():
                raise
            return MOVED
        finally:
            self._calls.pop(limit, None)
            if not self._calls and self._check is not None:
                self._check.cancel()
                self._check = None

    def _check_later(self) -> None:
        self._check = self._connection.loop.call_later(_LEASE_CHECK_S, self._start_check)

    def _start_check(self) -> None:
        self._check = self._connection.loop.create_task(self._check_leases())

    async def _check_leases(self) -> None:
        """Time out the calls to hosts that have no lease."""
        # Only the calls that started before the read are checked. A later call may go to a new
        # host, whose lease the read has missed.
        earlier = dict(self._calls)
        snapshot = await self._connection.read([keys.under(keys.LEASES)])
        (rows,) = snapshot.rows
        alive = Hosts(Lease.of(row.value) for row in rows).by_engine
        for limit, engine in earlier.items():
            if engine not in alive and limit in self._calls and limit.when() is None:
                limit.reschedule(self._connection.loop.time())
        self._check_later()

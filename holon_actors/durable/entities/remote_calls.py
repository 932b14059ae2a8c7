"""Gives up the calls to an entity host that has lost its lease.

An *entity host* is the part of an engine that keeps entities in memory. A *lease* is the row that
an engine keeps renewing to show that it is alive.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import TypeVar

from holon_actors.durable.connection import POLL_S, StoreConnection
from holon_actors.durable.entities.messages import MOVED, Reply
from holon_actors.durable.entities.placement import Hosts
from holon_actors.durable.rows import Lease, keys

T = TypeVar("T")
_LEASE_CHECK_S = 2 * POLL_S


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

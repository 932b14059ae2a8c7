"""What `global_concurrency` and `global_rate` have in common: steps wait on several engines.

    v d LIMIT SIZE    the demands of the engines on which steps wait
    v r STEP          the bucket of a `global_rate`

These rows are never deleted, so that a late duplicate of a write has no effect. A demand only
decides who is next: the limit holds without it.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Coroutine, Hashable
from typing import Any

from holon_actors.durable.claiming.sharing import DEMAND_S, Demand, is_outdated
from holon_actors.durable.claiming.slots import Release, Waiters
from holon_actors.durable.connection import POLL_S, Cancellable, StoreConnection
from holon_actors.durable.replay import Limit
from holon_actors.durable.rows import keys, pack, unpack
from holon_actors.storage.store import ABSENT, Row, Write

__all__ = ["Grant", "SharedLimit", "Spawn", "bucket_key"]

Spawn = Callable[[Coroutine[Any, Any, None]], object]

_STARVED_S = 1.0  # without a grant, after which an engine goes before the others of its priority


def bucket_key(step: str) -> bytes:
    """Return the key of the bucket of a step."""
    return b"vr" + keys.text(step)


class Grant(ABC):
    """What a step gets from a shared limit. Calling it gives it back."""

    @abstractmethod
    def __call__(self) -> None:
        """Give it back."""

    @abstractmethod
    async def confirm(self) -> bool:
        """Return whether a step may start with it now, as it may have waited since it got it."""


class SharedLimit(ABC):
    """The steps of one engine that wait for a limit in the store."""

    def __init__(
        self, connection: StoreConnection, engine: str, limit: Limit, spawn: Spawn
    ) -> None:
        self._connection = connection
        self._engine = engine
        self._spawn = spawn
        self._size = limit.size
        self._demands_key = b"vd" + keys.text(limit.name) + keys.number(limit.size)
        self._waiters = Waiters[Release]()
        self._priorities: dict[asyncio.Future[Release], int] = {}  # of those that still wait
        self._counts: Counter[int] = Counter()  # of these priorities
        self._unserved_since: float | None = None  # by the store's clock
        self._last_waited_at = 0.0
        self._has_demands = False  # the store may have some of this engine
        self._is_serving = False
        self._has_changed = asyncio.Event()

    async def acquire(self, priority: int, queue: Hashable = None) -> Release:
        """Wait for a grant, and return the function that gives it back."""
        future: asyncio.Future[Release] = self._connection.loop.create_future()
        self._waiters.add(future, priority, queue)
        self._priorities[future] = priority
        self._counts[priority] += 1
        if self._counts[priority] == 1:
            self._has_changed.set()
        if not self._is_serving:
            self._is_serving = True
            self._spawn(self._serve())
        try:
            return await future
        except asyncio.CancelledError:
            self._forget(future)
            if future.done() and not future.cancelled():
                future.result()()
            raise

    @abstractmethod
    async def _take(self) -> float:
        """Take this engine's share of what is free. Returns the seconds until the next try."""

    async def _serve(self) -> None:
        try:
            while self._priorities or self._has_demands:
                self._has_changed.clear()
                delay_s = await self._take()
                if self._priorities or self._has_demands:
                    timer = self._plan_next_try(delay_s)
                    await self._has_changed.wait()
                    timer.cancel()
        finally:
            self._is_serving = False

    def _plan_next_try(self, delay_s: float) -> Cancellable:
        return self._connection.call_later(min(delay_s, POLL_S), self._has_changed.set)

    def _forget(self, future: asyncio.Future[Release]) -> None:
        if (priority := self._priorities.pop(future, None)) is not None:
            self._counts[priority] -= 1
            if not self._counts[priority]:
                del self._counts[priority]

    def _hand_over(self, grant: Grant) -> None:
        self._unserved_since = None
        if (future := self._waiters.pop()) is None:
            grant()
        else:
            self._forget(future)
            future.set_result(grant)

    # --- demands ---

    def _own_demands(self, now: float) -> list[Demand]:
        if not self._counts:
            return []
        # A job that goes back to the store interrupts the wait for a moment.
        if self._unserved_since is None or now - self._last_waited_at > DEMAND_S:
            self._unserved_since = now
        self._last_waited_at = now
        since = self._unserved_since if now - self._unserved_since > _STARVED_S else None
        return [
            Demand(self._engine, priority, min(steps, self._size), since, now + DEMAND_S)
            for priority, steps in sorted(self._counts.items())
        ]

    def _other_demands(self, row: Row | None, now: float) -> list[Demand]:
        return [each for each in _demands_in(row, now) if each.engine != self._engine]

    async def _publish(self, row: Row | None, now: float, own: list[Demand]) -> None:
        """Bring this engine's demands in the store up to date. `row` was read at `now`."""
        stored = [each for each in _demands_in(row, now) if each.engine == self._engine]
        self._has_demands = bool(stored or own)
        if is_outdated(stored, own, now):
            demands = [list(each) for each in (*self._other_demands(row, now), *own)]
            if await self._commit(self._write(self._demands_key, row, *demands)):
                self._has_demands = bool(own)

    # --- the store ---

    def _write(self, key: bytes, row: Row | Write | None, *values: object) -> Write:
        """Return the write that replaces a row, or what an earlier write has put."""
        expected = ABSENT if row is None else row.stamp
        return Write(key, expected, self._connection.new_row_version(), pack(*values))

    def _commit(self, write: Write) -> asyncio.Future[bool]:
        return self._connection.write(write, retry_config_errors=True)


def _demands_in(row: Row | None, now: float) -> list[Demand]:
    stored = () if row is None else unpack(row.value)
    demands = (Demand(*each[: len(Demand._fields)]) for each in stored)
    # One that lasts much longer was written before the clock was set back.
    return [each for each in demands if now < each.until < now + 2 * DEMAND_S]

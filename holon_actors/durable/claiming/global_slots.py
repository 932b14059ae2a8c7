"""The slots of `global_concurrency`, which all engines of a store share."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Hashable
from functools import partial
from heapq import heappop, heappush
from typing import Any

from holon_actors.durable.claiming.slots import Release
from holon_actors.durable.connection import POLL_S, StoreConnection
from holon_actors.durable.replay import Limit
from holon_actors.durable.rows import keys, pack, unpack
from holon_actors.storage.store import ABSENT, Row, Write

__all__ = ["GlobalSlots", "Spawn"]

Spawn = Callable[[Coroutine[Any, Any, None]], object]

_STARVED_S = 1.0  # without a slot, after which an engine asks the others to leave it one


class GlobalSlots:
    """The slots of one step name. Each is a row with the engine that holds it, and is free if that
    engine has no lease. Rows are never deleted, so that a late duplicate of a write has no effect.
    """

    def __init__(
        self, connection: StoreConnection, engine: str, limit: Limit, spawn: Spawn
    ) -> None:
        self._connection = connection
        self._engine = engine
        self._spawn = spawn
        self._prefix = keys.slots(limit.key)
        self._keys = [self._prefix + keys.number(at) for at in range(1, limit.size + 1)]
        self._turn_key = self._prefix + keys.number(0)  # the engine that has waited for too long
        self._held: set[bytes] = set()
        self._waiting: list[tuple[int, int, asyncio.Future[Release]]] = []
        self._arrivals = 0
        self._is_serving = False
        self._was_freed = asyncio.Event()

    async def acquire(self, priority: int, queue: Hashable = None) -> Release:
        """Wait for a slot, and return the function that frees it."""
        future: asyncio.Future[Release] = self._connection.loop.create_future()
        self._arrivals += 1
        heappush(self._waiting, (-priority, self._arrivals, future))
        if not self._is_serving:
            self._is_serving = True
            self._spawn(self._serve())
        try:
            return await future
        except asyncio.CancelledError:
            if future.done() and not future.cancelled():
                future.result()()
            raise

    def _next_waiting(self) -> asyncio.Future[Release] | None:
        while self._waiting and self._waiting[0][2].done():
            heappop(self._waiting)
        return self._waiting[0][2] if self._waiting else None

    async def _serve(self) -> None:
        connection = self._connection
        served_at = connection.local_time()
        try:
            while self._next_waiting() is not None:
                self._was_freed.clear()
                is_starved = connection.local_time() - served_at > _STARVED_S
                if await self._take_free(is_starved) or self._held:
                    served_at = connection.local_time()
                timer = connection.loop.call_later(POLL_S, self._was_freed.set)
                if self._next_waiting() is not None:
                    await self._was_freed.wait()
                timer.cancel()
        finally:
            self._is_serving = False

    async def _take_free(self, is_starved: bool) -> bool:
        connection = self._connection
        own = self._engine
        snapshot = await connection.read(
            [keys.under(self._prefix), keys.under(keys.LEASES)], retry_config_errors=True
        )
        rows = {row.key: row for row in snapshot.rows[0]}
        alive = {r.key for r in snapshot.rows[1]}
        if keys.lease(own) not in alive:
            return False  # others would take its slots
        turn = rows.get(self._turn_key)
        engine, until = unpack(turn.value) if turn else (None, 0.0)
        next_engine = engine if until > snapshot.now else None
        if next_engine not in (None, own):
            return False

        def is_free(key: bytes) -> bool:
            holder = unpack(rows[key].value)[0] if key in rows else None
            is_taken = holder not in (None, own) and keys.lease(holder or "") in alive
            return not is_taken and key not in self._held

        free = [key for key in self._keys if is_free(key)][: len(self._waiting)]
        writes = [self._write(key, rows.get(key), own) for key in free]
        applied = await asyncio.gather(
            *(connection.write(write, retry_config_errors=True) for write in writes)
        )
        for write in (write for write, is_own in zip(writes, applied, strict=True) if is_own):
            self._hand_over(write)
        if (next_engine is not None) if any(applied) else (is_starved and next_engine is None):
            until = 0.0 if any(applied) else snapshot.now + 2 * _STARVED_S
            await connection.write(
                self._write(self._turn_key, turn, own, until), retry_config_errors=True
            )
        return any(applied)

    def _write(self, key: bytes, row: Row | None, *values: object) -> Write:
        return Write(
            key, row.stamp if row else ABSENT, self._connection.new_row_version(), pack(*values)
        )

    def _hand_over(self, taken: Write) -> None:
        self._held.add(taken.key)
        if (future := self._next_waiting()) is None:
            self._release(taken)
        else:
            future.set_result(partial(self._release, taken))

    def _release(self, taken: Write) -> None:
        def freed(_: object) -> None:
            self._held.discard(taken.key)
            self._was_freed.set()

        write = Write(taken.key, taken.stamp, self._connection.new_row_version(), pack(None))
        self._connection.write(write, retry_config_errors=True).add_done_callback(freed)

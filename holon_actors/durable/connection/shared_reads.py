"""Lets the small reads of many jobs or entities share one request to the store."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from holon_actors.durable.connection.store_connection import StoreConnection
from holon_actors.storage.store import Range, Snapshot

__all__ = ["SharedReads"]


class SharedReads:
    """Each read starts after its call, and is retried until it succeeds. A request has up to
    `reads_max` of them.
    """

    def __init__(
        self,
        connection: StoreConnection,
        spawn: Callable[[Coroutine[Any, Any, None]], Any],
        reads_max: int = 200,
    ) -> None:
        self._reads_max = reads_max
        self._connection = connection
        self._spawn = spawn
        self._queue: list[tuple[Sequence[Range], asyncio.Future[Snapshot]]] = []
        self._is_reading = False

    def read(self, *ranges: Range) -> asyncio.Future[Snapshot]:
        """See `Store.read`."""
        future: asyncio.Future[Snapshot] = self._connection.loop.create_future()
        self._queue.append((ranges, future))
        if not self._is_reading:
            self._is_reading = True
            self._spawn(self._serve())
        return future

    async def _serve(self) -> None:
        try:
            while batch := self._queue[: self._reads_max]:
                wanted = [each for ranges, _ in batch for each in ranges]
                snapshot = await self._connection.read(wanted, retry_config_errors=True)
                del self._queue[: len(batch)]
                at = 0
                for ranges, future in batch:
                    if not future.done():
                        future.set_result(
                            Snapshot(snapshot.now, snapshot.rows[at : at + len(ranges)])
                        )
                    at += len(ranges)
        finally:
            self._is_reading = False

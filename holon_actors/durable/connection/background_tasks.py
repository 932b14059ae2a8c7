"""The asyncio tasks of an engine, which stop with it at the latest, and their shared reads."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from contextvars import Context
from typing import Any

from holon_actors.durable.connection.store_connection import StoreConnection
from holon_actors.storage.store import Range, Snapshot

__all__ = ["BackgroundTasks", "SharedReads"]

_log = logging.getLogger("holon_actors.durable")


class BackgroundTasks:
    """Starts tasks in an engine's `context`, and logs their errors."""

    def __init__(self, loop: asyncio.AbstractEventLoop, context: Context, engine_id: str) -> None:
        self.context = context
        self._loop = loop
        self._engine_id = engine_id
        self._tasks: dict[asyncio.Task[None], None] = {}

    def spawn(
        self, work: Coroutine[Any, Any, None], context: Context | None = None
    ) -> asyncio.Task[None]:
        """Start a task, by default in a copy of the engine's context."""
        context = context or self.context.copy()
        if self._loop.get_task_factory() is None:
            task = self._loop.create_task(work, context=context)
        else:  # an eager task could finish before its caller has stored it
            task = asyncio.Task(work, loop=self._loop, context=context)
        self._tasks[task] = None
        task.add_done_callback(self._task_finished, context=self.context)
        return task

    def _task_finished(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.error("engine %s: internal error", self._engine_id, exc_info=error)

    def cancel(self) -> None:
        """Cancel all tasks."""
        for task in self._tasks:
            task.cancel()

    async def wait(self, timeout_s: float) -> None:
        """Return when all tasks have finished, or after `timeout_s`."""
        if self._tasks:
            await asyncio.wait(list(self._tasks), timeout=timeout_s)


class SharedReads:
    """Lets up to `reads_max` small reads of jobs or entities share one request to the store. Each
    starts after its call, and is retried until it succeeds.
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
                snapshot = await self._connection.background.read(wanted)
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

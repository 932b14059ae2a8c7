"""Waits for new output or progress of jobs. One read serves all readers of an event loop."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from contextvars import Context
from typing import NamedTuple

from holon_actors.durable.connection import POLL_S, Sleeper, StoreConnection
from holon_actors.durable.rows import Head, keys, output_rows, topics
from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED
from holon_actors.storage.store import ABSENT, Range, Row

__all__ = ["OutputPolls", "Version", "version_range"]

_FIRST_POLL_S = 0.05  # and after one that has found something
_GAP_S = 0.02  # between two polls, whatever the notifications
_JOBS_PER_S = 5_000  # that are checked; with more of them, each reader waits longer


class Version(NamedTuple):
    """What changes when a reader of a job has something to do."""

    nonce: bytes
    has_stopped: bool  # it has finished or paused
    state_version: int  # of the row with its `OutputState`

    @classmethod
    def of(cls, head: Head, rows: Sequence[Row]) -> Version:
        """Return the version of a job, from the rows of its `version_range`."""
        has_stopped = head.status in FINISHED or head.status == "paused"
        return cls(head.nonce, has_stopped, rows[1].stamp if len(rows) > 1 else ABSENT)


def version_range(job_id: str) -> Range:
    """Return the range of a job's row and its `OutputState`."""
    return Range(keys.head(job_id), output_rows.state_key(job_id) + b"\x00")


class OutputPolls:
    """Polls the jobs that have a waiting reader. Without one, it has no task."""

    def __init__(self, connection: StoreConnection, context: Context | None) -> None:
        self._connection = connection
        self._context = context
        self._waiting: dict[str, dict[asyncio.Future[None], Version]] = {}
        self._poller: asyncio.Task[None] | None = None
        self._sleeper = Sleeper(connection, topics.OUTPUT | topics.RESULTS)

    async def wait(self, job_id: str, version: Version) -> None:
        """Return when a job may no longer have a version. Raises `ConfigError`."""
        loop = self._connection.loop
        future: asyncio.Future[None] = loop.create_future()
        readers = self._waiting.setdefault(job_id, {})
        readers[future] = version
        self._sleeper.wake()  # the job may have changed since the reader has seen it
        if self._poller is None:
            context = Context() if self._context is None else self._context.copy()
            self._poller = loop.create_task(self._poll(), context=context)
        try:
            await future
        finally:
            del readers[future]
            if not readers:
                del self._waiting[job_id]
            if not self._waiting and self._poller is not None:
                self._poller.cancel()
                self._poller = None

    async def _poll(self) -> None:
        connection = self._connection
        delay_s = _FIRST_POLL_S
        took_s = math.inf
        with self._sleeper.listening():
            while True:
                at_least_s = max(len(self._waiting) / _JOBS_PER_S, _GAP_S)
                await self._sleeper.sleep(at_least_s, delay_s, took_s)
                started = connection.local_time()
                has_found = await self._notify_all()
                took_s = connection.local_time() - started
                delay_s = _FIRST_POLL_S if has_found else min(2 * delay_s, POLL_S)

    async def _notify_all(self) -> bool:
        """Wake the readers whose jobs have changed. Returns whether there were any."""
        waiting = {job_id: [*readers.items()] for job_id, readers in self._waiting.items()}
        try:
            snapshot = await self._connection.read([*map(version_range, waiting)])
        except Exception as error:  # noqa: BLE001  # the readers get it
            for future, _ in (each for readers in waiting.values() for each in readers):
                if not future.done():
                    future.set_exception(error)
            return False
        has_found = False
        for readers, rows in zip(waiting.values(), snapshot.rows, strict=True):
            current = _version_in(rows)
            for future, version in readers:
                if version != current and not future.done():
                    future.set_result(None)
                    has_found = True
        return has_found


def _version_in(rows: Sequence[Row]) -> Version | None:
    """Return None if the job is missing or damaged. The next read of its readers reports that."""
    try:
        return Version.of(Head.of(rows[0].value), rows) if rows else None
    except ConfigError:
        return None

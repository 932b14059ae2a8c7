"""Reads pages of the output of jobs. The readers of an event loop share their requests."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from contextvars import Context
from typing import NamedTuple

from holon_actors.durable.connection import POLL_S, Sleeper, StoreConnection
from holon_actors.durable.rows import Head, keys, output_rows, topics, unpack
from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED
from holon_actors.storage.store import ABSENT, Range, Row

_FIRST_POLL_S = 0.05  # and after one that has found something
_GAP_S = 0.02  # between two polls, whatever the notifications
_JOBS_PER_S = 5_000  # that are checked; with more of them, each reader waits longer

# A chunk has from one small value to 128 KB, so a reader adapts the number that it asks for.
CHUNKS_MIN = 4
_CHUNKS_MAX = 256  # also of one request
_PAGE_BYTES = 256 << 10  # a page ends with the chunk that reaches one of these
_PAGE_VALUES = 2_000


# Waits for new output or progress of jobs. One read serves all readers of an event loop.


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


class Page(NamedTuple):
    """A part of a job's output, and the job at that moment."""

    head: Head
    version: Version
    last_id: int  # of all its values
    progress: bytes | None
    outputs: list[output_rows.StoredOutput]
    next_chunks: int  # that would fill the next page


class _Wanted(NamedTuple):
    job_id: str
    after: int
    chunks: int

    def ranges(self) -> tuple[Range, Range, Range]:
        progress = keys.only(output_rows.progress_key(self.job_id))
        return version_range(self.job_id), progress, output_rows.chunks_after(*self)


_Readers = list[asyncio.Future[Page | None]]


class OutputPages:
    """Has one request in flight at a time. Readers at the same position get the same page."""

    def __init__(self, connection: StoreConnection, context: Context | None) -> None:
        self._connection = connection
        self._context = context
        self._queue: dict[_Wanted, _Readers] = {}
        self._reader_count = 0
        self._task: asyncio.Task[None] | None = None

    async def read(self, job_id: str, after: int, chunks: int) -> Page | None:
        """Return the page behind an id, or None if there is no such job. Raises `ConfigError`."""
        loop = self._connection.loop
        future: asyncio.Future[Page | None] = loop.create_future()
        self._queue.setdefault(_Wanted(job_id, after, chunks), []).append(future)
        self._reader_count += 1
        if self._task is None or self._task.done():
            context = Context() if self._context is None else self._context.copy()
            self._task = loop.create_task(self._serve(), context=context)
        try:
            return await future
        finally:
            self._reader_count -= 1
            if future.cancelled():
                self._forget(_Wanted(job_id, after, chunks), future)

    def _forget(self, wanted: _Wanted, future: asyncio.Future[Page | None]) -> None:
        """Forget a reader that has given up, as an outage may last for any number of them."""
        readers = self._queue.get(wanted, [])
        if future in readers:
            readers.remove(future)
            if not readers:
                del self._queue[wanted]
        if not self._reader_count and self._task is not None:
            self._task.cancel()
            self._task = None

    async def _serve(self) -> None:
        while batch := self._take_batch():
            try:
                ranges = [each for wanted in batch for each in wanted.ranges()]
                rows = (await self._connection.read(ranges)).rows
            except Exception as error:  # noqa: BLE001  # the readers get it
                for readers in batch.values():
                    _notify(readers, error)
                continue
            for at, (wanted, readers) in enumerate(batch.items()):
                try:
                    _notify(readers, _page_of(wanted, *rows[3 * at : 3 * at + 3]))
                except Exception as error:  # noqa: BLE001  # a damaged row concerns one job
                    _notify(readers, error)

    def _take_batch(self) -> dict[_Wanted, _Readers]:
        taken = []
        chunks = 0
        for wanted in self._queue:
            chunks += wanted.chunks
            if chunks > _CHUNKS_MAX:
                break
            taken.append(wanted)
        return {wanted: self._queue.pop(wanted) for wanted in taken}


def _notify(readers: _Readers, result: Page | Exception | None) -> None:
    for future in (each for each in readers if not each.done()):
        if isinstance(result, Exception):
            future.set_exception(result)
        else:
            future.set_result(result)


def _page_of(
    wanted: _Wanted, job: Sequence[Row], progress: Sequence[Row], chunks: Sequence[Row]
) -> Page | None:
    head = Head.of(job[0].value) if job else None
    if head is None or head.is_being_deleted:
        return None
    count = output_rows.OutputState.of(job[1].value).count if len(job) > 1 else 0
    outputs: list[output_rows.StoredOutput] = []
    size = used = 0
    while used < len(chunks) and size < _PAGE_BYTES and len(outputs) < _PAGE_VALUES:
        outputs += [each for each in output_rows.outputs_in(chunks[used]) if each.id > wanted.after]
        size += len(chunks[used].value)
        used += 1
    if wanted.after < count and not outputs:
        raise ConfigError(f"the store lacks output of job {head.id!r}: restore it from a backup")
    next_chunks = min(2 * used, _CHUNKS_MAX) if used == wanted.chunks else max(used, CHUNKS_MIN)
    data = unpack(progress[0].value)[0] if progress else None
    return Page(head, Version.of(head, job), count, data, outputs, next_chunks)

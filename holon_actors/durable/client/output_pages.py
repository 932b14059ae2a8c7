"""Reads pages of the output of jobs. The readers of an event loop share their requests."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextvars import Context
from typing import NamedTuple

from holon_actors.durable.client.output_polls import Version, version_range
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Head, keys, output_rows, unpack
from holon_actors.errors import ConfigError
from holon_actors.storage.store import Range, Row

__all__ = ["CHUNKS_MIN", "OutputPages", "Page"]

# A chunk has from one small value to 128 KB, so a reader adapts the number that it asks for.
CHUNKS_MIN = 4
_CHUNKS_MAX = 256  # also of one request
_PAGE_BYTES = 256 << 10  # a page ends with the chunk that reaches one of these
_PAGE_VALUES = 2_000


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

"""Reads pages of the output of jobs. The readers of an event loop share their requests."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable, Sequence
from contextvars import Context
from itertools import chain
from typing import NamedTuple

from holon_actors.durable.connection import POLL_S, Sleeper, StoreConnection, Waiters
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

    def __init__(self, connection: StoreConnection, context: Context) -> None:
        self._connection = connection
        self._waiters = Waiters[tuple[str, Version], None](connection, context)
        self._sleeper = Sleeper(connection, topics.OUTPUT | topics.RESULTS)

    async def wait(self, job_id: str, version: Version) -> None:
        """Return when a job may no longer have a version. Raises `ConfigError`."""
        self._sleeper.wake()  # the job may have changed since the reader has seen it
        try:
            await self._waiters.wait((job_id, version), self._poll)
        finally:
            self._waiters.close_if_idle()

    async def _poll(self) -> None:
        connection = self._connection
        delay_s = _FIRST_POLL_S
        took_s = math.inf
        with self._sleeper.listening():
            while True:
                job_ids = {job_id for job_id, _ in self._waiters.futures}
                at_least_s = max(len(job_ids) / _JOBS_PER_S, _GAP_S)
                await self._sleeper.sleep(at_least_s, delay_s, took_s)
                started = connection.local_time()
                has_found = await self._notify_all()
                took_s = connection.local_time() - started
                delay_s = _FIRST_POLL_S if has_found else min(2 * delay_s, POLL_S)

    async def _notify_all(self) -> bool:
        """Wake the readers whose jobs have changed. Returns whether there were any."""
        waiting = {key: [*readers] for key, readers in self._waiters.futures.items()}
        ranges = {job_id: version_range(job_id) for job_id, _ in waiting}
        try:
            snapshot = await self._connection.read([*ranges.values()])
        except Exception as error:  # noqa: BLE001  # the readers get it
            self._waiters.resolve(chain(*waiting.values()), error)
            return False
        current = dict(zip(ranges, map(_version_in, snapshot.rows), strict=True))
        changed = (each for (job_id, seen), each in waiting.items() if seen != current[job_id])
        readers = [future for future in chain(*changed) if not future.done()]
        self._waiters.resolve(readers, None)
        return bool(readers)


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


class OutputPages:
    """Has one request in flight at a time. Readers at the same position get the same page."""

    def __init__(self, connection: StoreConnection, context: Context) -> None:
        self._connection = connection
        self._waiters = Waiters[_Wanted, Page | None](connection, context)

    async def read(self, job_id: str, after: int, chunks: int) -> Page | None:
        """Return the page behind an id, or None if there is no such job. Raises `ConfigError`."""
        try:
            return await self._waiters.wait(_Wanted(job_id, after, chunks), self._serve)
        finally:
            self._waiters.close_if_idle()

    async def _serve(self) -> None:
        resolve = self._waiters.resolve
        while batch := self._take_batch():
            try:
                ranges = [each for wanted in batch for each in wanted.ranges()]
                rows = (await self._connection.read(ranges)).rows
            except Exception as error:  # noqa: BLE001  # the readers get it
                resolve(chain(*batch.values()), error)
                continue
            for at, (wanted, readers) in enumerate(batch.items()):
                try:
                    resolve(readers, _page_of(wanted, *rows[3 * at : 3 * at + 3]))
                except Exception as error:  # noqa: BLE001  # a damaged row concerns one job
                    resolve(readers, error)

    def _take_batch(self) -> dict[_Wanted, Iterable[asyncio.Future[Page | None]]]:
        taken = []
        chunks = 0
        for wanted in self._waiters.futures:
            chunks += wanted.chunks
            if chunks > _CHUNKS_MAX:
                break
            taken.append(wanted)
        return {wanted: self._waiters.futures.pop(wanted) for wanted in taken}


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

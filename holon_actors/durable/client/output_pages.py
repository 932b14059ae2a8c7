"""Reads the output of jobs, and waits for more. The readers of an event loop share their reads.

The values that a job emits are stored in rows of one or more values, the *chunks*. `OutputPages`
reads a *page* of chunks for each reader that has values left to read. `OutputPolls` serves the
readers that have read everything: it polls the `Version` of their jobs, and wakes them when that
changes.

A job's own row is its *head*. Its *nonce* is a random value that tells it from an earlier or later
job with the same id.
"""

import asyncio
import math
from collections.abc import Iterable, Sequence
from contextvars import Context
from itertools import chain
from typing import NamedTuple

from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED
from holon_actors.persistence.connection import POLL_S, Sleeper, StoreConnection, Waiters
from holon_actors.persistence.rows import Head, keys, output_rows, topics, unpack
from holon_actors.storage.store import ABSENT, Range, Row

# The delay of the first poll, and of each poll after one that has found something.
_FIRST_POLL_S = 0.05
# The least time between two polls, however many notifications come.
_GAP_S = 0.02
# The jobs that are checked in a second. With more of them, each reader waits longer.
_JOBS_PER_S = 5_000

# A chunk has from one small value to 128 KB, so a reader adapts the number that it asks for.
CHUNKS_MIN = 4
# This limits one reader, and also one read for all readers.
_CHUNKS_MAX = 256
# A page ends with the chunk that makes it reach this many bytes, or this many values.
_PAGE_BYTES = 256 << 10
_PAGE_VALUES = 2_000


# --- waiting for new output or progress ---


class Version(NamedTuple):
    """What changes when a reader of a job has something to do."""

    nonce: bytes
    # Whether the job has finished or paused.
    has_stopped: bool
    # The row version of the job's `OutputState`.
    state_version: int

    @classmethod
    def of(cls, head: Head, rows: Sequence[Row]) -> Version:
        """Return the version of a job, from the rows of its `version_range`."""
        has_stopped = head.status in FINISHED or head.status == "paused"
        _, *state_rows = rows
        state_version = state_rows[0].stamp if state_rows else ABSENT
        return cls(head.nonce, has_stopped, state_version)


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
        """Return when a job's version may differ from this one. Raises `ConfigError`."""
        # Poll at once, because the job may have changed since the reader has seen it.
        self._sleeper.wake()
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
        except Exception as error:  # noqa: BLE001
            # The error is raised in the readers.
            self._waiters.resolve(chain(*waiting.values()), error)
            return False
        current = dict(zip(ranges, map(_version_in, snapshot.rows), strict=True))
        readers = []
        for (job_id, version), futures in waiting.items():
            if version != current[job_id]:
                readers += [future for future in futures if not future.done()]
        self._waiters.resolve(readers, None)
        return bool(readers)


def _version_in(rows: Sequence[Row]) -> Version | None:
    """Return a job's version, or None if the job is missing or damaged. The next read of its
    readers then reports that.
    """
    try:
        return Version.of(Head.of(rows[0].value), rows) if rows else None
    except ConfigError:
        return None


# --- reading pages ---


class Page(NamedTuple):
    """A part of a job's output, and the job at that moment."""

    head: Head
    version: Version
    # The id of the job's last value so far, which may be behind this page.
    last_id: int
    progress: bytes | None
    outputs: list[output_rows.StoredOutput]
    # The number of chunks that would fill the next page.
    next_chunks: int


class _PageRequest(NamedTuple):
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
        self._waiters = Waiters[_PageRequest, Page | None](connection, context)

    async def read(self, job_id: str, after: int, chunks: int) -> Page | None:
        """Return the page behind an id, or None if there is no such job. Raises `ConfigError`."""
        try:
            return await self._waiters.wait(_PageRequest(job_id, after, chunks), self._serve)
        finally:
            self._waiters.close_if_idle()

    async def _serve(self) -> None:
        resolve = self._waiters.resolve
        while batch := self._take_batch():
            try:
                ranges = [key_range for request in batch for key_range in request.ranges()]
                rows = (await self._connection.read(ranges)).rows
            except Exception as error:  # noqa: BLE001
                # The error is raised in the readers.
                resolve(chain(*batch.values()), error)
                continue
            for index, (request, readers) in enumerate(batch.items()):
                try:
                    resolve(readers, _page_of(request, *rows[3 * index : 3 * index + 3]))
                except Exception as error:  # noqa: BLE001
                    # A damaged row concerns only the readers of one job.
                    resolve(readers, error)

    def _take_batch(self) -> dict[_PageRequest, Iterable[asyncio.Future[Page | None]]]:
        """Remove the oldest requests that fit into one read, and return them with their readers."""
        taken = []
        chunks = 0
        for request in self._waiters.futures:
            chunks += request.chunks
            if chunks > _CHUNKS_MAX:
                break
            taken.append(request)
        return {request: self._waiters.futures.pop(request) for request in taken}


def _page_of(
    request: _PageRequest, job: Sequence[Row], progress: Sequence[Row], chunks: Sequence[Row]
) -> Page | None:
    """Build a page from the rows of the request's three ranges. Returns None without a job."""
    head = Head.of(job[0].value) if job else None
    if head is None or head.is_being_deleted:
        return None
    _, *state_rows = job
    count = output_rows.OutputState.of(state_rows[0].value).count if state_rows else 0
    outputs: list[output_rows.StoredOutput] = []
    size = used_chunks = 0
    while used_chunks < len(chunks) and size < _PAGE_BYTES and len(outputs) < _PAGE_VALUES:
        outputs += [
            output
            for output in output_rows.outputs_in(chunks[used_chunks])
            if output.id > request.after
        ]
        size += len(chunks[used_chunks].value)
        used_chunks += 1
    if request.after < count and not outputs:
        raise ConfigError(f"the store lacks output of job {head.id!r}: restore it from a backup")
    used_all = used_chunks == request.chunks
    next_chunks = min(2 * used_chunks, _CHUNKS_MAX) if used_all else max(used_chunks, CHUNKS_MIN)
    data = unpack(progress[0].value)[0] if progress else None
    return Page(head, Version.of(head, job), count, data, outputs, next_chunks)

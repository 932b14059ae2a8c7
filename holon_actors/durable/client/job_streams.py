"""Reads the output and the progress of jobs, and follows them, on one event loop.

Each reader fetches its next page only when it asks for it, so nothing is queued for a slow one.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextvars import Context
from dataclasses import dataclass
from typing import Any, NamedTuple

from holon_transports.errors import CodecError

from holon_actors.durable.client.outcomes import not_found
from holon_actors.durable.client.output_pages import (
    CHUNKS_MIN,
    OutputPages,
    OutputPolls,
    Page,
    Version,
)
from holon_actors.durable.codec import values
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Head, output_rows, unpack
from holon_actors.jobs import JobNotFound, JobStatus
from holon_actors.storage.store import Row
from holon_actors.util.wire_names import wire_named

Load = Callable[[bytes], Any]


@wire_named("holon.durable.Output")
@dataclass(frozen=True, slots=True)
class Output:
    """A value that a job has passed to `flows.emit`."""

    id: int  # increases within the job; `job.stream(after=id)` continues behind it
    value: Any
    step: str | None  # identifies one call of a step; None for the durable function itself
    attempt: int  # a step that runs again has the same `step`, and a higher `attempt`


class StreamUpdate(NamedTuple):
    """What is new in a job since the previous update."""

    outputs: list[Output]
    has_progress: bool  # the progress has changed
    progress: Any
    status: JobStatus | None  # in the last update: the job has finished or paused


@dataclass(slots=True)
class StreamPosition:
    """How far a reader has got. It can continue on another event loop."""

    job_id: str
    after: int = 0
    head: Head | None = None  # as last seen
    is_finished: bool = False
    progress: bytes | None = None
    idle_at: Version | None = None  # there is nothing to read while the job has this version
    chunks: int = CHUNKS_MIN  # in its next read


class JobStreams:
    """The readers of output and progress. `load` decodes a value, by default as JSON data.

    `without_slot` frees the slot of a step that waits for a job.
    """

    def __init__(
        self,
        connection: StoreConnection,
        context: Context | None,
        without_slot: Callable[[Awaitable[None]], Awaitable[None]],
    ) -> None:
        self._connection = connection
        self._without_slot = without_slot
        context = Context() if context is None else context
        self._pages = OutputPages(connection, context)
        self._polls = OutputPolls(connection, context)

    async def follow(
        self, job_id: str, after: int = 0, load: Load = values.load_plain
    ) -> AsyncGenerator[StreamUpdate, None]:
        """Yield the updates of a job, until one has its `status`. Raises as `next_update` does."""
        position = StreamPosition(job_id, after)
        while not position.is_finished:
            yield await self.next_update(position, load)

    async def next_update(
        self,
        position: StreamPosition,
        load: Load = values.load_plain,
        on_found: Callable[[Head], None] = lambda head: None,
        wait: Callable[[str, Version], Awaitable[None]] | None = None,
    ) -> StreamUpdate:
        """Return the next update, and advance the position unless the call is cancelled. The first
        update does not wait for the job, and may be empty. `on_found` is called before it is
        decoded. `wait` replaces the polls.

        Raises:
            JobNotFound: there is no such job, or it has been deleted since the first update.
            StoreUnavailable: only for the first update. A later one waits for the store.
        """
        if position.head is None:
            async with self._connection.time_limit(position.job_id):
                page = await self._read(position)
            on_found(page.head)
            return _advance(position, page, load)
        while True:
            if position.idle_at is not None:
                await self._without_slot(
                    (wait or self._polls.wait)(position.job_id, position.idle_at)
                )
            update = _advance(position, await self._read(position), load)
            if update.outputs or update.has_progress or update.status:
                return update

    async def _read(self, position: StreamPosition) -> Page:
        job_id = position.job_id
        page = await self._pages.read(job_id, position.after, position.chunks)
        seen = position.head
        if seen is None and page is None and await self._connection.catch_up():
            page = await self._pages.read(job_id, position.after, position.chunks)
        if seen is not None and (page is None or page.head.nonce != seen.nonce):
            raise JobNotFound(f"job {job_id!r} was deleted while its output was read")
        if page is None:
            raise not_found(job_id)
        return page

    async def progress(self, job_id: str, load: Load = values.load_plain) -> Any:
        """Return a job's progress. It is None if there is none, or no such job."""
        (row,) = await self._connection.get([output_rows.progress_key(job_id)])
        return progress_of(row, load)

    async def page(
        self, job_id: str, after: int, limit: int, load: Load = values.load_plain
    ) -> list[Output]:
        """Return the first `limit` values behind an id. Raises `JobNotFound`."""
        position = StreamPosition(job_id, after)
        found: list[Output] = []
        while len(found) < limit and position.idle_at is None:
            page = await self._read(position)
            page = page._replace(outputs=page.outputs[: limit - len(found)])
            found += _advance(position, page, load).outputs
        return found

    async def last(self, job_id: str, limit: int, load: Load = values.load_plain) -> list[Output]:
        """Return the last `limit` values, oldest first. Raises `JobNotFound`."""
        (row,) = await self._connection.get([output_rows.state_key(job_id)])
        count = 0 if row is None else output_rows.OutputState.of(row.value).count
        return await self.page(job_id, max(count - limit, 0), limit, load)


def progress_of(row: Row | None, load: Load) -> Any:
    """Return the progress in its row, or None."""
    return None if row is None else _loaded(unpack(row.value)[0], load)


def _loaded(data: bytes, load: Load) -> Any:
    try:
        return load(data)
    except CodecError:  # such as for lack of a library; the reader could never get past it
        return values.load_plain(data, audience="caller")


def _advance(position: StreamPosition, page: Page, load: Load) -> StreamUpdate:
    """Return what is new in a page, and move the position behind it."""
    outputs = [
        Output(each.id, _loaded(each.data, load), each.step, each.attempt) for each in page.outputs
    ]
    is_new = page.progress is not None and page.progress != position.progress
    progress = _loaded(page.progress, load) if page.progress and is_new else None
    position.head = page.head
    position.progress = page.progress
    position.after = outputs[-1].id if outputs else position.after
    has_all = position.after >= page.last_id
    position.idle_at = page.version if has_all else None
    position.chunks = CHUNKS_MIN if has_all else page.next_chunks
    position.is_finished = has_all and page.version.has_stopped
    status = page.head.status if position.is_finished else None
    return StreamUpdate(outputs, is_new, progress, status)

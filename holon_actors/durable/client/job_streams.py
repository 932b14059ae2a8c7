"""Reads the output and the progress of jobs, and follows them, on one event loop.

The *output* of a job is the values that it passes to `flows.emit`. They are stored in *chunks*,
rows of one or more values, and read a *page* of chunks at a time. A job's `Version` changes
whenever there is something new to read; see `output_pages.py`.

Each reader fetches its next page only when it asks for it, so nothing is queued for a slow reader.
"""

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
from holon_actors.jobs import JobNotFound, JobStatus
from holon_actors.persistence.codec import values
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Head, output_rows, unpack
from holon_actors.storage.store import Row
from holon_actors.util.wire_names import wire_named

Load = Callable[[bytes], Any]


@wire_named("holon.durable.Output")
@dataclass(frozen=True, slots=True)
class Output:
    """A value that a job has passed to `flows.emit`."""

    # Increases within the job. `job.stream(after=id)` continues behind it.
    id: int
    value: Any
    step: str | None  # identifies one call of a step; None for the durable function itself
    attempt: int  # a step that runs again has the same `step`, and a higher `attempt`


class StreamUpdate(NamedTuple):
    """What is new in a job since the previous update."""

    outputs: list[Output]
    # Whether the progress has changed.
    has_progress: bool
    progress: Any
    # Set only in the last update, when the job has finished or paused.
    status: JobStatus | None


@dataclass(slots=True)
class StreamPosition:
    """How far a reader has got. It can continue on another event loop."""

    job_id: str
    after: int = 0  # the id of the last value that was read
    # The job's row, as it was last seen.
    head: Head | None = None
    is_finished: bool = False
    progress: bytes | None = None  # as it was last seen, encoded
    # There is nothing to read while the job has this version.
    idle_at: Version | None = None
    # The number of chunks that the reader asks for in its next read.
    chunks: int = CHUNKS_MIN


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
    ) -> AsyncGenerator[StreamUpdate]:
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
        last_head = position.head
        if last_head is None and page is None and await self._connection.catch_up(job_id):
            page = await self._pages.read(job_id, position.after, position.chunks)
        if last_head is not None:
            is_same_job = page is not None and page.head.nonce == last_head.nonce
            if not is_same_job:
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
        outputs: list[Output] = []
        while len(outputs) < limit and position.idle_at is None:
            page = await self._read(position)
            page = page._replace(outputs=page.outputs[: limit - len(outputs)])
            outputs += _advance(position, page, load).outputs
        return outputs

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
    except CodecError:
        # A library may be missing here, for example. An error would keep the reader from ever
        # getting past this value.
        return values.load_plain(data, audience="caller")


def _advance(position: StreamPosition, page: Page, load: Load) -> StreamUpdate:
    """Return what is new in a page, and move the position behind it."""
    outputs = [
        Output(stored.id, _loaded(stored.data, load), stored.step, stored.attempt)
        for stored in page.outputs
    ]
    is_new = page.progress is not None and page.progress != position.progress
    progress = _loaded(page.progress, load) if page.progress and is_new else None
    position.head = page.head
    position.progress = page.progress
    if outputs:
        position.after = outputs[-1].id
    has_all = position.after >= page.last_id
    position.idle_at = page.version if has_all else None
    position.chunks = CHUNKS_MIN if has_all else page.next_chunks
    position.is_finished = has_all and page.version.has_stopped
    status = page.head.status if position.is_finished else None
    return StreamUpdate(outputs, is_new, progress, status)

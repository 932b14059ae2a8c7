"""The rows with the output and the progress of a job, and the values that wait to be written.

A job's *output* is the values that it passes to `flows.emit`, each with an id. Its *progress* is
the last value that it has passed to `flows.set_progress`. Their rows are:

    j ID hs         `OutputState`
    j ID s LAST     a chunk: adjacent values of the output, under the id of the last one
    j ID p          the progress

The job's row guards them. The state lies between the job's row and its input, so that one range has
it with either of them. Ids count from 1 and have no gaps.

A *record* holds the result of a step. The *durable function* is the job's own code, which a
*replay* runs again from its start.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from holon_actors.persistence.rows import keys
from holon_actors.persistence.rows.layouts import Layout, pack, unpack
from holon_actors.storage.store import Range, Row

# While more bytes than this are unwritten, steps that can wait for the store do so.
BACKLOG_BYTES = 8 << 20
# A write that has records takes at most this many bytes of the values of steps. It is above
# `BACKLOG_BYTES`, so steps that wait for the store do not fill it, and do not delay the records.
_WRITE_BYTES = 12 << 20
_CHUNK_BYTES = 64 << 10  # A chunk ends with the value that brings it to this size.
_OVERHEAD_BYTES = 64  # What a value takes in memory, besides its data.


class Source(NamedTuple):
    """The attempt of a step that has emitted a value. A durable function has no `step`."""

    step: str | None
    attempt: int


class StoredOutput(NamedTuple):
    """A value of a job's output, before it is decoded."""

    id: int
    data: bytes
    step: str | None
    attempt: int


@dataclass(slots=True)
class OutputState(Layout):
    """How much output a job has, and which calls of its durable function a replay must skip: all
    before the result with the number `order`, and the first `calls` after it.
    """

    count: int = 0  # the last id
    size: int = 0  # in bytes
    order: int = 0
    calls: int = 0
    # The most by which a `retry` within a step has raised an attempt above the recorded one.
    extra_attempts: int = 0


def state_key(job_id: str) -> bytes:
    """Return the key of a job's `OutputState`."""
    return keys.job(job_id) + b"hs"


def progress_key(job_id: str) -> bytes:
    """Return the key of a job's progress."""
    return keys.job(job_id) + b"p"


def _chunks(job_id: str) -> bytes:
    return keys.job(job_id) + b"s"


def chunks_after(job_id: str, after: int, limit: int) -> Range:
    """Return the range of the chunks that have ids above `after`."""
    prefix = _chunks(job_id)
    return Range(prefix + keys.number(min(after + 1, 2**63)), keys.after(prefix), limit)


def outputs_in(chunk: Row) -> list[StoredOutput]:
    """Return the values of a chunk."""
    values = []
    for step, attempt, run in unpack(chunk.value):
        values += [(data, step, attempt) for data in run]
    first_id = int.from_bytes(chunk.key[-8:], "big") - len(values) + 1
    return [StoredOutput(output_id, *value) for output_id, value in enumerate(values, first_id)]


class OutputBuffer:
    """The values of one job that are not written yet. A value gets its id when it is taken.

    Rules for the writes of the job:

    - A write with records has all values, so none is stored later than its step's result, and a
      replay that skips a finished iteration loses none.
    - If that would be too large, writes with only the values of steps come first. Those of the
      durable function stay, as they must not be stored before the results that they follow from.
    """

    def __init__(self, job_id: str, state: OutputState) -> None:
        # `count` and `size` cover all values of the job, including the unwritten ones.
        self.count = state.count
        self.size = state.size
        self.step_bytes = 0  # The size of the unwritten values that steps have emitted.
        self._job_id = job_id
        self.state = state  # as of the last write
        # The position of the durable function's last call: see `JobOutput`.
        self._position = state.order, state.calls
        self._values: deque[tuple[Source, bytes]] = deque()
        self._progress: bytes | None = None

    @property
    def has_changes(self) -> bool:
        """True if there is something to write."""
        return bool(self._values) or self._progress is not None

    @property
    def is_behind(self) -> bool:
        """True while steps should wait for the store."""
        return self.step_bytes > BACKLOG_BYTES

    def append(self, source: Source, data: bytes) -> None:
        """Add a value to the output."""
        self._values.append((source, data))
        self.count += 1
        self.size += len(data)
        if source.step is not None:
            self.step_bytes += len(data) + _OVERHEAD_BYTES

    def set_progress(self, data: bytes) -> None:
        """Replace the progress."""
        self._progress = data

    def is_repeated(self, position: tuple[int, int]) -> bool:
        """Return whether an earlier run has made the function's call at a position."""
        return position <= self._position

    def note_call(self, position: tuple[int, int]) -> None:
        """Note the position of a call of the function, whose value has been added."""
        self._position = position

    def take_excess(self) -> list[tuple[bytes, bytes]]:
        """Return the rows that need a write of their own, if there are too many for `take_all`."""
        if self.step_bytes <= _WRITE_BYTES:
            return []
        rest_bytes = self.step_bytes - BACKLOG_BYTES
        taken: list[tuple[Source, bytes]] = []
        of_function: list[tuple[Source, bytes]] = []
        while self.step_bytes > rest_bytes:
            source, data = value = self._values.popleft()
            if source.step is None:
                of_function.append(value)
            else:
                taken.append(value)
                self.step_bytes -= len(data) + _OVERHEAD_BYTES
        self._values.extendleft(reversed(of_function))
        return self._rows_of(taken)

    def take_all(self) -> list[tuple[bytes, bytes]]:
        """Return the rows for all changes, for a write that has the job's records too."""
        state = self.state
        if not self.has_changes:
            return []
        state.order, state.calls = self._position
        rows = self._rows_of([*self._values])
        if self._progress is not None:
            rows.append((progress_key(self._job_id), pack(self._progress)))
        self._values.clear()
        self._progress = None
        self.step_bytes = 0
        return rows

    def _rows_of(self, values: list[tuple[Source, bytes]]) -> list[tuple[bytes, bytes]]:
        state = self.state
        prefix = _chunks(self._job_id)
        rows = []
        for count, runs in _in_chunks(values):
            state.count += count
            rows.append((prefix + keys.number(state.count), pack(*runs)))
        state.size += sum([len(data) for _, data in values])
        return [*rows, (state_key(self._job_id), state.packed())]


def _in_chunks(values: list[tuple[Source, bytes]]) -> Iterator[tuple[int, list[Any]]]:
    """Yield the number of values in each chunk, and its runs of values with the same source."""
    runs: list[Any] = []
    last: Source | None = None
    count = size = 0
    for source, data in values:
        if source != last:
            last = source
            runs.append((*source, []))
        runs[-1][-1].append(data)
        count += 1
        size += len(data) + _OVERHEAD_BYTES
        if size >= _CHUNK_BYTES:
            yield count, runs
            runs = []
            last = None
            count = size = 0
    if runs:
        yield count, runs

"""Sends the items of a map as fast as results are read, and yields the results."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterator
from math import ceil
from typing import Any

from holon_transports import CodecError
from holon_transports.codec.adapters import check_table

from holon_actors.distributed.client.client_actor import Contact
from holon_actors.distributed.client.input_check import InputCheck
from holon_actors.distributed.client.open_job import OpenedJob
from holon_actors.distributed.client.sources import Source
from holon_actors.distributed.messages import HoldJob
from holon_actors.distributed.packed import Packed, pack, pack_parts, size_of
from holon_actors.distributed.slices import sliced
from holon_actors.distributed.table_slices import library_of
from holon_actors.util.user_errors import add_note

PIECE_BYTES_MAX = 4 * 2**20
_PIECES = 256  # of a sequence, if it is long enough
_SAMPLE = 16
_TABLE_SAMPLE = 64  # rows
_TABLE_PIECE_BYTES = 2**17  # at least, as encoding a table takes a millisecond however small it is

BYTES_AHEAD = 64 * 2**20  # of input without a result, and of results that nobody has read
_PIECES_AHEAD = 12  # more cost more, fewer let workers wait
_PIECE_MOST = 1_000
_PIECE_BYTES = 2**20
_RESULT_BYTES = 200  # that a result takes in memory, at least


# Cuts input into pieces that are sent one after the other.


def slice_size(data: Any, count: int, flow: str = "") -> tuple[int, int]:
    """Return how many elements make a piece, and the size of one in bytes, about. Raises
    `CodecError` for a table with a column that cannot be sent.
    """
    if library_of(data) is not None:
        try:
            return _table_slice_size(data, count)
        except CodecError as error:
            add_note(error, f"input of the tasks of flow {flow!r}")
            raise
    size = getattr(data, "nbytes", None)
    if size is None:
        sample = sliced(data, 0, _SAMPLE)
        try:
            size = size_of(pack(sample, any_class=True)) * count // max(1, len(sample))
        except CodecError:
            size = 0  # the sender of the data names the element
    element = size // max(1, count)
    most = PIECE_BYTES_MAX // max(1, element)
    return max(1, min(most, ceil(count / _PIECES))), element


def _table_slice_size(table: Any, count: int) -> tuple[int, int]:
    check_table(table)
    rows = min(count, _TABLE_SAMPLE)
    # Each piece repeats the names and types of the columns, and the categories.
    one, sample = (size_of(pack(sliced(table, 0, stop))) for stop in (1, rows))
    row = max(1, (sample - one) // (rows - 1) if rows > 1 else one)
    least = max(_TABLE_PIECE_BYTES, 4 * (one - row)) // row
    return max(1, least, min(PIECE_BYTES_MAX // row, ceil(count / _PIECES))), row


def packed_items(
    items: Any, first: int, flow: str, *, any_class: bool = False
) -> Iterator[tuple[Packed, int]]:
    """Yield the items of a map or a slice, encoded, in as many pieces as their size asks for.
    Raises `CodecError`, which names the task.
    """
    try:
        for packed, count in pack_parts(items, any_class=any_class):
            yield packed, count
            first += count
    except CodecError as error:
        add_note(error, f"input of task {first} of flow {flow!r}")
        raise


def packed_others(others: dict[str, Any], flow: str, *, any_class: bool = False) -> Packed:
    """Encode the parameters that go with each slice. Raises `CodecError`."""
    try:
        return pack(others, any_class=any_class)
    except CodecError as error:
        add_note(
            error, f"parameters of flow {flow!r} other than the partition: {', '.join(others)}"
        )
        raise


class Feeder:
    """Keeps a bounded number of tasks between the source and the reader of the results.

    However large the values are, there is a task for each slot of the workers. An error in the
    input is raised after the results of the items before it.
    """

    def __init__(
        self, contact: Contact, job: OpenedJob, source: Source, check: InputCheck | None
    ) -> None:
        self._contact = contact
        self._job = job
        self._source = source
        self._check = check
        self._is_complete = False
        self._input_error: Exception | None = None
        self._read = 0  # results that the caller has
        self._unread: dict[int, int] = {}  # the bytes of each part, by its first task
        self._unread_bytes = 0
        self._stop = 0  # after the last task that has a result

    async def results(self, *, ordered: bool) -> AsyncGenerator[Any, None]:
        """Yield all results."""
        job = self._job
        while True:
            job.changed.clear()
            while (part := self._next_part(ordered=ordered)) is not None:
                self._feed(reader_waits=False)
                for result in part:
                    self._read += 1
                    yield result
                part = result = None  # they may be large
            self._feed(reader_waits=True)
            if job.is_over:
                if job.ended is not None and job.ended.task is not None:
                    job.check()  # of an earlier item
                if self._input_error is not None:
                    raise self._input_error
                job.check()
                return
            await self._contact.wait_changed(job)

    def _next_part(self, *, ordered: bool) -> list[Any] | None:
        """Remove and return results that are there, or None."""
        results = self._job.results
        start = self._read if ordered else next(iter(results), None)
        if start not in results:
            return None
        self._unread_bytes -= self._unread.pop(start)
        self._hold_or_release()
        part: list[Any] = results.pop(start)[1]
        return part

    def on_part(self, start: int, stop: int, size: int) -> None:
        """Count results that have come."""
        self._unread[start] = size
        self._unread_bytes += size
        self._stop = max(self._stop, stop)
        self._hold_or_release()

    def _hold_or_release(self) -> None:
        """Stop the tasks that were sent while results were small, if too many large ones wait. The
        tasks before the last result go on: the reader may need them first.
        """
        job = self._job
        is_full = self._unread_bytes > BYTES_AHEAD and len(self._unread) > (job.slots or 0) + 1
        start = self._stop if is_full else None
        if start != job.held_from and self._contact.protocol:
            job.held_from = start
            self._contact.send(HoldJob(job.opened.id, start))

    def _feed(self, *, reader_waits: bool) -> None:
        """Send items until there are enough for all workers, or none are there."""
        job = self._job
        while not self._is_complete and job.ended is None:
            free = self._capacity(reader_waits=reader_waits)
            if free <= 0:
                return
            before = job.sent
            try:
                self._send(self._source.take(min(self._piece(), free)))
            except Exception as error:  # noqa: BLE001  # of the source, or of an item
                self._input_error = error
            self._is_complete = self._input_error is not None or self._source.is_exhausted
            if self._is_complete:
                self._contact.send(job.input_of(None, 0, complete=True))
            elif job.sent == before:
                return

    def _send(self, items: list[Any]) -> None:
        """Send items, up to the first that is invalid. Raises its error."""
        job = self._job
        invalid = None if self._check is None else self._check.first_invalid(items, job.sent)
        valid = items if invalid is None else items[: invalid[0]]
        for value, count in packed_items(
            valid, job.sent, job.opened.flow, any_class=self._check is None
        ):
            self._contact.send_input(job, value, count)
        if invalid is not None:
            raise invalid[1]

    def _piece(self) -> int:
        """Return how many items to send in one piece. A worker gets whole pieces, though it may
        need only a part.
        """
        job = self._job
        if not job.sent:
            return 1  # its size is not known yet
        by_size = _PIECE_BYTES // max(1, job.sent_bytes // job.sent)
        return max(1, min(_PIECE_MOST, by_size, self._ahead() // _PIECES_AHEAD))

    def _ahead(self) -> int:
        return max(self._job.wanted, 2 * _PIECES_AHEAD, 2 * (self._job.slots or 0))

    def _capacity(self, *, reader_waits: bool) -> int:
        """Return how many items may be sent."""
        job = self._job
        slots, received = job.slots, job.received.count
        unfinished = job.sent - received
        if job.input_bytes >= BYTES_AHEAD and unfinished > (slots or 0):
            return 0
        if not received:  # the size of results is not known yet
            return (2 if slots is None else 2 * slots or self._ahead()) - job.sent
        most = max(
            (slots or 0) + 1, BYTES_AHEAD // max(_RESULT_BYTES, job.result_bytes // received)
        )
        unread = job.sent - self._read
        # Results that wait behind a slow task of an ordered map count by their size only.
        return min(most - unread, self._ahead() - (unfinished if reader_waits else unread))

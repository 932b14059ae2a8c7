"""Sends the items of a map as fast as results are read, and yields the results."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Any

from holon_actors.distributed.client.client_actor import Contact
from holon_actors.distributed.client.input_check import InputCheck
from holon_actors.distributed.client.open_job import OpenedJob
from holon_actors.distributed.client.pieces import packed_items
from holon_actors.distributed.client.sources import Source
from holon_actors.distributed.messages import HoldJob

__all__ = ["BYTES_AHEAD", "Feeder"]

BYTES_AHEAD = 64 * 2**20  # of input without a result, and of results that nobody has read
_PIECES_AHEAD = 12  # more cost more, fewer let workers wait
_PIECE_MOST = 1_000
_PIECE_BYTES = 2**20
_RESULT_BYTES = 200  # that a result takes in memory, at least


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
            room = self._room(reader_waits=reader_waits)
            if room <= 0:
                return
            before = job.sent
            try:
                self._send(self._source.take(min(self._piece(), room)))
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

    def _room(self, *, reader_waits: bool) -> int:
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

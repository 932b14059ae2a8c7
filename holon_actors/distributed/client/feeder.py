"""Sends the items of a map as fast as results are read, and yields the results."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Any

from holon_actors.distributed.client.client_actor import Contact
from holon_actors.distributed.client.input_check import InputCheck
from holon_actors.distributed.client.open_job import OpenedJob
from holon_actors.distributed.client.pieces import packed_items
from holon_actors.distributed.client.sources import Source

__all__ = ["BYTES_AHEAD", "Feeder"]

BYTES_AHEAD = 64 * 2**20  # of input without a result, and of results that nobody has read
_PIECES_AHEAD = 12  # more cost more, fewer let workers wait
_PIECE_MOST = 1_000
_PIECE_BYTES = 2**20


class Feeder:
    """Keeps a bounded number of tasks between the source and the reader of the results."""

    def __init__(
        self, contact: Contact, job: OpenedJob, source: Source, check: InputCheck | None
    ) -> None:
        self._contact = contact
        self._job = job
        self._source = source
        self._check = check
        self._is_complete = False
        self._read = 0  # results that the caller has

    async def results(self, *, ordered: bool) -> AsyncGenerator[Any, None]:
        """Yield all results."""
        job = self._job
        while True:
            job.changed.clear()
            self._feed()
            while (part := self._next_part(ordered=ordered)) is not None:
                for result in part:
                    self._read += 1
                    yield result
                self._feed()
            if job.is_over:
                job.check()
                return
            await self._contact.wait_changed(job)

    def _next_part(self, *, ordered: bool) -> list[Any] | None:
        """Remove and return results that are there, or None."""
        results = self._job.results
        start = self._read if ordered else next(iter(results), None)
        found = None if start is None else results.pop(start, None)
        return None if found is None else found[1]

    def _feed(self) -> None:
        """Send items until there are enough for all workers, or none are there."""
        job = self._job
        while not self._is_complete and job.ended is None and (room := self._room()) > 0:
            items = self._source.take(min(self._piece(), room))
            if self._check is not None:
                self._check.items(items, job.sent)
            self._is_complete = self._source.is_exhausted
            for value, count in packed_items(items, job.sent, job.opened.flow):
                self._contact.send(job.input_of(value, count, complete=False))
            if self._is_complete:
                self._contact.send(job.input_of(None, 0, complete=True))
            elif not items:
                return

    def _piece(self) -> int:
        """Return how many items to send in one piece. A worker gets whole pieces, though it may
        need only a part.
        """
        job = self._job
        usual = job.sent_bytes // max(1, job.sent)
        by_size = _PIECE_BYTES // max(1, usual)
        return max(1, min(_PIECE_MOST, by_size, self._ahead() // _PIECES_AHEAD))

    def _ahead(self) -> int:
        return max(self._job.wanted, 2 * _PIECES_AHEAD)

    def _room(self) -> int:
        """Return how many items may be sent."""
        job = self._job
        if job.input_bytes >= BYTES_AHEAD:
            return 0
        ahead = self._ahead()
        if job.received.count:
            usual = job.result_bytes // job.received.count
            ahead = min(ahead, max(1, BYTES_AHEAD // max(1, usual)))
        return ahead - (job.sent - self._read)

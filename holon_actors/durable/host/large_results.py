"""Reads the results that have rows of their own, a page at a time, as a replay needs them."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from math import inf

from holon_transports.errors import CodecError

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Record, keys

__all__ = ["LargeResults"]

_PAGE_BYTES = 2_000_000  # a larger result has a page of its own
_PAGE_ROWS = 256
_UNKNOWN_SIZE = 500_000  # of a result that 0.2.0 has recorded


class LargeResults:
    """Fills in `Record.data`. Only the last page stays in memory."""

    def __init__(self, connection: StoreConnection, job_id: str, records: Iterable[Record]) -> None:
        self._connection = connection
        self._prefix = keys.results(job_id)
        large = (record for record in records if record.is_large)
        self._ahead = deque(sorted(large, key=lambda each: (each.order or inf, each.seq)))
        self._requested: set[Record] = set()
        self.page: list[Record] = []  # the last one

    def _plan_page(self, needed: Record) -> list[Record]:
        """Return a record, and those whose results the code will probably need after it."""
        self._requested.add(needed)
        page = [needed]
        size = _size_of(needed)
        while self._ahead and len(page) < _PAGE_ROWS:
            record = self._ahead[0]
            if record.is_large and not record.data and record not in self._requested:
                size += _size_of(record)
                if size > _PAGE_BYTES:
                    break
                page.append(record)
            self._ahead.popleft()
        return page

    async def read_page(self, needed: Record) -> None:
        """Read a result and the next ones. Raises `CodecError` if its row is missing."""
        for record in self.page:
            if record.kind != "loop":  # which may have a new result that is not written yet
                record.data = b""  # in case the code has skipped it
        self.page = self._plan_page(needed)
        await self._read(self.page)
        if not needed.data:
            raise CodecError("its row is missing from the store")

    async def read_failed_cleanup(self) -> None:
        """Read the errors of children that the job may fail with although no code receives them."""
        failed = [each for each in self._ahead if each.failed_in_cleanup and each.order is None]
        if failed:
            await self._read(failed)

    async def _read(self, records: Sequence[Record]) -> None:
        wanted = [self._prefix + keys.number(record.seq) for record in records]
        rows = await self._connection.get(wanted)
        for record, row in zip(records, rows, strict=True):
            if row is not None:
                record.data = row.value


def _size_of(record: Record) -> int:
    return record.size or _UNKNOWN_SIZE

"""Turns changes of a member's state into records, and tracks which records are durable.

Records are numbered and become durable in order. A truncation also lowers the index up to which
earlier records make the log durable, as the entries after that index are replaced.

Invariant: durable <= written.

A *record* is the changes of one step of the core, which are stored on disk together. It is
*durable* once it would survive a crash. `RecordBuilder` only describes the records: the code around
the core writes them, and reports back with `on_stored`.
"""

from collections import deque

from holon_actors.distributed.consensus.core._log import Log
from holon_actors.distributed.consensus.core.effects import Record


class RecordBuilder:
    """Builds records from changes and tracks them.

    Entries up to `written` are in records, entries up to `durable` are on the disk. `changed` is
    True if there is more to record than new entries; code that changes the term or the vote sets
    it.
    """

    __slots__ = (
        "_compacted",
        "_pending",
        "_reset",
        "_truncate_from",
        "changed",
        "durable",
        "number",
        "stored",
        "waited",
        "written",
    )

    def __init__(self, last_index: int) -> None:
        self.number = 0  # the number of the last record
        self.stored = 0  # the number of the last durable record
        self.waited = 0  # ticks in which records waited for the disk and none became durable
        self.written = last_index
        self.durable = last_index
        self.changed = False
        # The first index that the next record removes, or None.
        self._truncate_from: int | None = None
        self._reset = False  # A received snapshot has replaced the log since the last record.
        self._compacted = False  # Old entries were dropped since the last record.
        # For each record that is not durable: its number, and the log's durable index after it.
        self._pending: deque[tuple[int, int]] = deque()

    def truncated(self, index: int) -> None:
        """Note that the log has lost its entries from `index` on."""
        if index <= self.written:
            self.changed = True
            self._truncate_from = index
            self.written = index - 1
            self._cap(index - 1)

    def reset(self, index: int) -> None:
        """Note that the log restarts after a snapshot at `index`."""
        self.changed = self._reset = True
        self.written = index
        self._cap(index)

    def compacted(self) -> None:
        """Note that the first entries of the log are no longer needed."""
        self.changed = self._compacted = True

    def cut(self, term: int, vote: str | None, log: Log) -> Record | None:
        """Return a record of the changes since the last record, or None without changes."""
        if not self.changed and self.written == log.last_index:
            return None
        entries = log.between(self.written + 1, log.last_index)
        self.number += 1
        snapshot = None
        compacted_index = compacted_term = 0
        if self._reset or self._compacted:
            snapshot = log.snapshot
            compacted_index = log.compacted_index
            compacted_term = log.compacted_term
        record = Record(
            self.number,
            term,
            vote,
            log.commit,
            entries,
            self._truncate_from,
            snapshot,
            compacted_index,
            compacted_term,
            self._reset,
        )
        self.written = log.last_index
        self._pending.append((self.number, self.written))
        self._truncate_from = None
        self._reset = False
        self.changed = self._compacted = False
        return record

    def on_stored(self, number: int) -> None:
        """Note that the records up to `number` are durable."""
        assert number <= self.number, f"stored {number} of {self.number} records"
        while self._pending and self._pending[0][0] <= number:
            _, self.durable = self._pending.popleft()
        if number > self.stored:
            self.stored = number
            self.waited = 0

    def count_tick(self) -> None:
        """Count a tick if records wait for the disk."""
        if self.stored != self.number:
            self.waited += 1

    def _cap(self, last: int) -> None:
        """Lower the durable index to at most `last`, also in the pending records."""
        self.durable = min(self.durable, last)
        self._pending = deque((number, min(end, last)) for number, end in self._pending)

"""The log in a member's memory: the entries since the compaction, the snapshot that replaces the
earlier ones, the configurations in it, the commit index, and how far entries were emitted.

The log does not know the member's current term, nor which entries are durable.

Invariants: compacted_index <= snapshot.index <= emitted <= commit <= last_index; indexes have no
gaps; terms never fall; a configuration is in force from its entry on.

An entry is *emitted* once the core has handed it to the shell to be applied. It is *compacted* once
it has been dropped from memory, because a snapshot covers it.

The *shell* is the code around this pure core that has the clock, the disk and the network. A
*configuration* lists the members of the group.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Final

from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import Recovered
from holon_actors.distributed.consensus.core.entries import Entry, EntryKind, SnapshotMeta

_EARLIER_MAX: Final = 4
_TERM = attrgetter("term")
_CONFIGURATION = EntryKind.CONFIGURATION


class Log:
    """The entries that a member has in memory."""

    __slots__ = (
        "_entries",
        "_fit",
        "_fit_first",
        "_fit_last",
        "_history",
        "_slice",
        "_slice_first",
        "_slice_last",
        "applied",
        "commit",
        "compacted_index",
        "compacted_term",
        "configuration",
        "earlier",
        "emitted",
        "last_index",
        "last_term",
        "reconfigured",
        "snapshot",
    )

    def __init__(self, recovered: Recovered) -> None:
        self.snapshot = recovered.snapshot
        self.compacted_index = recovered.compacted_index
        self.compacted_term = recovered.compacted_term
        self.earlier: list[int] = []  # the indexes of the last few snapshots before this one
        self._entries: list[Entry] = []
        # Each configuration since the snapshot, with the index from which it is in force.
        self._history = [(self.snapshot.index, self.snapshot.configuration)]
        self.configuration = self.snapshot.configuration
        self.last_index = recovered.compacted_index
        self.last_term = recovered.compacted_term
        # The cached result of `between`, which has the entries `_slice_first` to `_slice_last`.
        self._slice: tuple[Entry, ...] = ()
        self._slice_first = self._slice_last = 0  # Index 0 marks an empty cache.
        # The cached result of `fit`. It holds for `first == _fit_first` while the log ends at
        # `_fit_last`.
        self._fit = (0, 0)
        self._fit_first = self._fit_last = 0
        self.append(recovered.entries)
        assert self.compacted_index <= self.snapshot.index <= self.last_index
        self.commit = max(self.snapshot.index, min(recovered.commit, self.last_index))
        self.emitted = self.snapshot.index
        self.applied = self.snapshot.index
        # True if a configuration was added or removed since `Raft` last reported one. Comparing
        # configurations would miss a member that is replaced by another of the same name.
        self.reconfigured = False

    # --- reading ---

    def term_at(self, index: int) -> int:
        """Return the term of the entry at `index`, which is between the compaction and the end."""
        if index == self.last_index:
            return self.last_term
        if index == self.compacted_index:
            return self.compacted_term
        assert self.compacted_index < index < self.last_index
        return self._entries[index - self.compacted_index - 1].term

    def matches(self, index: int, term: int) -> bool:
        """Return True if the log has an entry of this term at `index`."""
        return self.compacted_index <= index <= self.last_index and self.term_at(index) == term

    def is_behind(self, last_index: int, last_term: int) -> bool:
        """Return True if a log with this last entry is as up to date as this one (paper, 5.4.1)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def between(self, first: int, last: int) -> tuple[Entry, ...]:
        """Return the entries from `first` to `last`. The same range gives the same tuple again, so
        that entries for several followers are packed only once.
        """
        if first > last:
            return ()
        if first != self._slice_first or last != self._slice_last:
            start = first - self.compacted_index - 1
            if first == last:
                self._slice = (self._entries[start],)
            else:
                self._slice = tuple(self._entries[start : last - self.compacted_index])
            self._slice_first = first
            self._slice_last = last
        return self._slice

    def fit(self, first: int, entries_max: int, bytes_max: int) -> tuple[int, int]:
        """Return the last index and the bytes of the entries from `first` on that fit in one
        message; at least one entry does. The result is cached for the same `first`: callers always
        pass the same limits.
        """
        if first == self._fit_first and self.last_index == self._fit_last:
            return self._fit
        offset = self.compacted_index + 1
        index = first
        size = len(self._entries[first - offset].data)
        for entry in self._entries[first - offset + 1 : first - offset + entries_max]:
            if size + len(entry.data) > bytes_max:
                break
            size += len(entry.data)
            index += 1
        self._fit = (index, size)
        self._fit_first = first
        self._fit_last = self.last_index
        return self._fit

    def count_back(self, index: int, entries_max: int, bytes_max: int) -> int:
        """Count the entries up to `index`, going back until a limit is reached."""
        end = index - self.compacted_index
        count = size = 0
        for entry in reversed(self._entries[max(0, end - entries_max) : end]):
            size += len(entry.data)
            if size > bytes_max:
                break
            count += 1
        return count

    def conflict(self, entries: Sequence[Entry]) -> int:
        """Return the index of the first entry that is missing in the log or has another term there,
        or the index after the last entry if the log has them all.
        """
        for entry in entries:
            if not self.matches(entry.index, entry.term):
                return entry.index
        return entries[-1].index + 1

    def last_not_above(self, index: int, term: int) -> int:
        """Return the last index up to `index` with a term of at most `term`, or the index of the
        compaction if no later entry has such a term.
        """
        end = min(index, self.last_index) - self.compacted_index
        return self.compacted_index + bisect_right(self._entries, term, 0, max(0, end), key=_TERM)

    @property
    def configuration_index(self) -> int:
        """The index of the entry with the configuration that is in force."""
        return self._history[-1][0]

    def possible_configurations(self) -> list[Configuration]:
        """Return the configurations that may be the group's last committed one: the newest known to
        be committed, and all later ones.
        """
        if len(self._history) == 1:
            return [self.configuration]
        later = [configuration for start, configuration in self._history if start > self.commit]
        return [self.configuration_at(self.commit), *later]

    def configuration_at(self, index: int) -> Configuration:
        """Return the configuration in force at `index`. Raises `IndexError` before the snapshot."""
        for start, configuration in reversed(self._history):
            if start <= index:
                return configuration
        raise IndexError(f"index {index} is before the snapshot at {self.snapshot.index}")

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries)

    # --- changing ---

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries whose indexes follow the last one."""
        if not entries:
            return
        assert entries[0].index == self.last_index + 1
        configurations = [
            (index, Configuration.decode(data))
            for index, _, kind, data in entries
            if kind == _CONFIGURATION and index > self.snapshot.index
        ]
        self._entries.extend(entries)
        self.last_index, self.last_term, _, _ = entries[-1]
        if configurations:
            self._history += configurations
            _, self.configuration = configurations[-1]
            self.reconfigured = True

    def truncate(self, index: int) -> None:
        """Remove the entries from `index` on, which are not committed."""
        assert self.commit < index <= self.last_index
        del self._entries[index - self.compacted_index - 1 :]
        self.last_index = index - 1
        self.last_term = self._entries[-1].term if self._entries else self.compacted_term
        while self._history[-1][0] >= index:
            self._history.pop()
            self.reconfigured = True
        _, self.configuration = self._history[-1]
        self._forget_slice()

    def commit_to(self, index: int) -> bool:
        """Raise the commit index. Returns False if it was there already."""
        if index <= self.commit:
            return False
        assert index <= self.last_index
        self.commit = index
        return True

    def emit(self, durable: int) -> tuple[Entry, ...]:
        """Return the entries that are committed and durable here. Each entry is returned once."""
        end = min(self.commit, durable)
        if end <= self.emitted:
            return ()
        first = self.emitted + 1
        self.emitted = end
        return self.between(first, end)

    def take(self, meta: SnapshotMeta, trailing: int) -> None:
        """Replace emitted entries by a snapshot, but keep the last `trailing` of the entries that
        it covers.
        """
        assert self.snapshot.index < meta.index <= self.emitted
        self.earlier = [*self.earlier, self.snapshot.index][-_EARLIER_MAX:]
        self.snapshot = meta
        later = [(start, members) for start, members in self._history if start > meta.index]
        self._history = [(meta.index, meta.configuration), *later]
        index = max(self.compacted_index, meta.index - trailing)
        self.compacted_term = self.term_at(index)
        del self._entries[: index - self.compacted_index]
        self.compacted_index = index

    def reset(self, meta: SnapshotMeta) -> None:
        """Replace the whole log by a snapshot from another member."""
        assert meta.index > self.commit
        self._entries.clear()
        self.earlier.clear()
        self._history = [(meta.index, meta.configuration)]
        self.snapshot = meta
        self.configuration = meta.configuration
        self.reconfigured = True
        self.compacted_index = self.last_index = self.commit = self.emitted = meta.index
        self.compacted_term = self.last_term = meta.term
        self._forget_slice()

    def _forget_slice(self) -> None:
        self._slice_first = self._slice_last = self._fit_first = self._fit_last = 0

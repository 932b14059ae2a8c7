"""Applies committed entries in order, and replies to the calls that waited for them.

The queue is applied in slices, so that a long backlog does not block the event loop. Such a
backlog, as after a start, is also decoded *ahead*: many small entries at once, which is faster.

A *slice* is a limited number of commands, which are applied without a pause. A *call* is a request
of a client that waits at this member.
"""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import islice
from operator import itemgetter

from holon_actors.distributed.consensus.apply.applier import Applier
from holon_actors.distributed.consensus.apply.entry_codec import Reading
from holon_actors.distributed.consensus.apply.outcomes import CommandOutcome
from holon_actors.distributed.consensus.core.entries import Entry
from holon_actors.distributed.consensus.core.reasons import LOST_LEADERSHIP
from holon_actors.distributed.consensus.member.calls import LogCall, MakeReply, MemberCall
from holon_actors.distributed.consensus.member.pending_calls import PendingCalls
from holon_actors.distributed.consensus.settings import RaftSettings
from holon_actors.distributed.consensus.storage.gc_pause import collector_paused

# The least number of queued entries for which decoding ahead pays, and the most entries and bytes
# to decode together.
_AHEAD_MIN = 16
_AHEAD_MAX = 256
_AHEAD_BYTES = 1 << 18
_kind = itemgetter(2)
_data = itemgetter(3)


@dataclass(slots=True, eq=False, repr=False)
class ApplyQueue:
    """Applies entries in order. `entries` and `size` (in bytes) count the entries applied since the
    last snapshot.
    """

    _applier: Applier
    _calls: PendingCalls[MemberCall]
    _make_reply: MakeReply
    _pending: deque[Entry] = field(default_factory=deque)
    # Decoded contents of the first pending entries.
    _readings: list[Reading] = field(default_factory=list)
    _looked_at: int = 0  # the last index that was checked for decoding ahead
    entries: int = 0
    size: int = 0

    def __bool__(self) -> bool:
        return bool(self._pending)

    def add(self, entries: Iterable[Entry]) -> None:
        """Append committed entries. They follow directly on those in the queue."""
        self._pending.extend(entries)

    def clear(self) -> None:
        """Drop all entries, as a snapshot replaces them."""
        self._pending.clear()
        self._readings.clear()
        self.snapshot_taken()

    def grown(self, settings: RaftSettings) -> bool:
        """True if it is time for another snapshot."""
        return self.entries >= settings.snapshot_entries or self.size >= settings.snapshot_bytes

    def snapshot_taken(self) -> None:
        """Restart the counts."""
        self.entries = self.size = 0

    def run(self, limit: int, late: Callable[[], bool] = lambda: False) -> None:
        """Apply up to `limit` commands, until `late` returns True, and reply to the callers of the
        finished entries. Raises what `Applier.apply` does.
        """
        if self._applier.unfinished:
            # No further entry is started, so that a snapshot can be taken after this one.
            self._apply_next(limit, late)
        elif len(self._pending) < _AHEAD_MIN:
            self._run(limit, late)
        else:
            with collector_paused():
                self._run(limit, late)

    def _run(self, limit: int, late: Callable[[], bool]) -> None:
        pending = self._pending
        while pending and limit > 0:
            if len(pending) >= _AHEAD_MIN and pending[0].index > self._looked_at:
                self._read_ahead()
            if self._readings:
                limit -= self._apply_decoded(limit, late)
            else:
                limit -= self._apply_next(limit, late)
            if self._applier.unfinished or late():
                return

    def _read_ahead(self) -> None:
        """Decode the next entries of a long backlog together, if they are small commands without a
        waiting caller.
        """
        ahead = list(islice(self._pending, _AHEAD_MAX))
        first = ahead[0].index
        self._looked_at = ahead[-1].index
        datas = [*map(_data, ahead[: self._without_caller(first)])]
        if not datas or sum(map(len, datas)) > _AHEAD_BYTES:
            return
        if not any(map(_kind, ahead)):  # Kind 0 is a command.
            self._readings = self._applier.read_ahead(datas)

    def _apply_decoded(self, limit: int, late: Callable[[], bool]) -> int:
        """Apply entries that were decoded ahead, up to the next one with a waiting caller. Returns
        the number of commands applied.
        """
        pending = self._pending
        readings = self._readings
        first = pending[0].index
        without_caller = self._without_caller(first)
        if without_caller == 0:
            return self._apply_next(limit, late)
        count = self._applier.apply_ahead(pending, islice(readings, without_caller), limit, late)
        entries_applied = self._applier.index + 1 - first
        self.entries += entries_applied
        self.size += sum([len(pending.popleft().data) for _ in range(entries_applied)])
        del readings[:entries_applied]
        return count

    def _without_caller(self, first: int) -> int | None:
        """Return the number of entries from index `first` on that no caller waits for, or None if
        that holds for all.
        """
        awaited_index = self._calls.first_index
        return None if awaited_index is None else max(0, awaited_index - first)

    def _apply_next(self, limit: int, late: Callable[[], bool]) -> int:
        """Apply the first pending entry, or a part of it. Returns how many outcomes it has so far,
        at least 1.
        """
        entry = self._pending[0]
        call = self._calls.at(entry.index, entry.term)
        reading = call.read if isinstance(call, LogCall) else None
        outcomes = self._applier.apply(entry, reading, limit, late)
        if not self._applier.unfinished:
            self._finish(self._pending.popleft(), outcomes)
        return len(outcomes) or 1

    def _finish(self, entry: Entry, outcomes: list[CommandOutcome]) -> None:
        """Count an applied entry, and reply to the calls that waited for its index."""
        del self._readings[:1]
        self.entries += 1
        self.size += len(entry.data)
        for term, call in self._calls.committed(entry.index):
            if term == entry.term:
                call.reply(outcomes, self._make_reply)
            else:
                # The entry of another leader has this index, so the caller's entry was never
                # committed.
                call.reject(LOST_LEADERSHIP, "", False, self._make_reply)

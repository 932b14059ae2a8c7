"""Writes records to the segments, and makes them durable. The journal knows groups only from the
`Opening` of a segment.

Records overwrite zeros that were written earlier. A sync then only has to write the records. For a
growing file the file system would have to write its own journal as well.

Callers that wait at the same time share a sync. They are notified by a callback and not by a task,
because a commit waits for two syncs, and a task would add more time to each than a fast disk needs.

A *segment* is one file of the log, and a *record* is one write to it. The *opening* is the first
record of a segment. A *sync* makes the records written so far survive a crash.
"""

import errno
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from holon_actors.distributed.consensus.storage.errors import StoreBroken
from holon_actors.distributed.consensus.storage.record_format import (
    RecordKind,
    encode_preamble,
    encode_record,
    record_size,
)
from holon_actors.distributed.consensus.storage.record_payloads import Opening, encode_opening
from holon_actors.distributed.consensus.storage.segments import segment_name
from holon_actors.distributed.consensus.storage.settings import StoreSettings
from holon_actors.storage import Disk, File, SharedSync, StorageClosed, StorageError, Told


@dataclass(eq=False)
class Segment:
    """An open file of the log."""

    file: File
    number: int
    first: int  # number of its first record
    end: int = 0  # offset of the next record
    opened: int = 0  # offset after the first record, the opening
    filled: int = 0  # end of the zeros to overwrite


class Journal:
    """The log as a sequence of records.

    Invariant: synced <= written. `opening` returns the content of a new segment's first record,
    given the segment's number and that of the record.
    """

    def __init__(
        self, disk: Disk, settings: StoreSettings, opening: Callable[[int, int], Opening]
    ) -> None:
        self.written = 0  # number of the last record
        self.synced = 0  # number of the last durable record
        self.bytes_written = 0  # since the journal was opened
        self.segments: deque[Segment] = deque()
        self.broken: str | None = None  # why the journal can no longer be written
        self._broken_errno = errno.EIO
        self._disk = disk
        self._settings = settings
        self._opening = opening
        self._unsynced: list[Segment] = []  # segments with records that may not be durable
        # The number of segments created, and the number of those whose names are durable.
        self._names = self._names_synced = 0
        # The actions of `when_synced`, each with the number of the record that it waits for.
        self._later: deque[tuple[int, Callable[[], None]]] = deque()
        self._syncs = SharedSync(self._start_sync, lambda _: None)

    @property
    def segment(self) -> int:
        """The number of the segment with the last record."""
        return self.segments[-1].number

    @property
    def size(self) -> int:
        """The size of all segments in bytes."""
        return sum(segment.end for segment in self.segments)

    def resume(self, segments: list[Segment], written: int) -> None:
        """Continue after existing segments, which are durable."""
        self.segments.extend(segments)
        self._unsynced = [self.segments[-1]]
        self.written = self.synced = written

    def write(self, kind: RecordKind, parts: Sequence[bytes]) -> int:
        """Append a record. Returns the number of its segment. Raises `StoreBroken`."""
        self.check()
        segment = self.segments[-1]
        size = record_size(sum(map(len, parts)))
        if segment.end - segment.opened + size > self._settings.segment_bytes:
            segment = self.roll(segment.number + 1)
        number = self.written + 1
        data = encode_record(kind, number, self.synced, parts, segment.number, segment.end)
        self._put(segment, data)
        return segment.number

    def roll(self, number: int) -> Segment:
        """Start a new segment. Raises `StoreBroken`."""
        if self.segments and self.segments[-1].first == self.written:
            # The segment has only its opening: the next record is larger than a segment.
            return self.segments[-1]
        if self.segments:
            self.trim()
        try:
            file = self._disk.open(segment_name(number), create=True)
        except StorageError as error:
            raise self.fail(error) from error
        segment = Segment(file, number, self.written + 1)
        self.segments.append(segment)
        self._unsynced.append(segment)
        self._names += 1
        opening = self._opening(number, segment.first)
        self._put(segment, self._first_bytes(segment, opening))
        segment.opened = segment.end
        self.when_synced(lambda: self.drop(opening.head))
        return segment

    def trim(self) -> None:
        """Cut the unused zeros off the last segment, before another one is started or the log is
        closed.

        Raises `StoreBroken`.
        """
        last = self.segments[-1]
        if last.filled > last.end:
            try:
                last.file.truncate(last.end)
            except StorageError as error:
                raise self.fail(error) from error
            last.filled = last.end

    def when_synced(self, action: Callable[[], None]) -> None:
        """Call `action` once all records written so far are durable."""
        self._later.append((self.written, action))

    def sync_then(self, callback: Told) -> None:
        """Call `callback` with None once all records written so far are durable, or with a
        `StoreBroken` after a failure. Raises `StoreBroken`.
        """
        self.check()
        if self.written == self.synced:
            callback(None)
        else:
            self._syncs.then(callback)

    async def sync(self) -> None:
        """Wait until all records written so far are durable. Raises `StoreBroken`."""
        self.check()
        if self.written != self.synced:
            await self._syncs.wait()

    def drop(self, head: int) -> None:
        """Delete the segments before number `head`, which have no live entries.

        Raises `StorageError`.
        """
        while self.segments[0].number < head:
            segment = self.segments.popleft()
            segment.file.close()
            self._disk.remove(segment.file.name)

    def close(self) -> None:
        """Close the files without a sync."""
        for segment in self.segments:
            segment.file.close()
        self.broken = self.broken or "it is closed"

    def check(self) -> None:
        """Raise `StoreBroken` if a write or sync has failed before."""
        if self.broken is not None:
            raise StoreBroken(self.broken, self._broken_errno)

    def _start_sync(self, ended: Told) -> None:
        """Sync the unsynced files in order, then the names of the files."""
        steps: list[Callable[[Told], None]] = [segment.file.sync_then for segment in self._unsynced]
        if self._names > self._names_synced:
            steps.append(self._sync_names)
        self._run_next_step(
            iter(steps), partial(self._all_synced, self.written, self._names, ended), None
        )

    def _run_next_step(
        self, steps: Iterator[Callable[[Told], None]], ended: Told, error: BaseException | None
    ) -> None:
        """Start the next step of a sync. After an error or the last step, call `ended` instead."""
        step = None if error is not None else next(steps, None)
        if step is None:
            ended(error)
            return
        try:
            step(partial(self._run_next_step, steps, ended))
        except (StorageError, StorageClosed) as rejection:
            ended(rejection)

    def _sync_names(self, callback: Told) -> None:
        self._disk.sync_names().add_done_callback(lambda done: callback(done.exception()))

    def _all_synced(
        self, written: int, names: int, ended: Told, error: BaseException | None
    ) -> None:
        """Finish a sync that began when there were `written` records and `names` new segments, and
        call `ended` with None or a `StoreBroken`.
        """
        try:
            self.check()
            if error is not None:
                raise self.fail(error) from error
            self._names_synced = names
            self._now_synced(written)
        except StoreBroken as broken:
            ended(broken)
        else:
            ended(None)

    def _first_bytes(self, segment: Segment, opening: Opening) -> bytes:
        preamble = encode_preamble(segment.number)
        parts = [encode_opening(opening)]
        return preamble + encode_record(
            RecordKind.OPENING, segment.first, self.synced, parts, segment.number, len(preamble)
        )

    def _put(self, segment: Segment, data: bytes) -> None:
        """Write the bytes of one record. If they go beyond the prepared zeros, add more zeros."""
        end = segment.end + len(data)
        fill = b""
        if end > segment.filled:
            free = segment.opened + self._settings.segment_bytes - end
            fill = bytes(max(0, min(free, self._settings.fill_bytes)))
        try:
            segment.file.write(segment.end, data + fill)
        except StorageError as error:
            raise self.fail(error) from error
        segment.end = end
        segment.filled = max(segment.filled, end + len(fill))
        self.bytes_written += len(data)
        self.written += 1

    def _now_synced(self, number: int) -> None:
        """Record that the records up to `number` are durable, and run the actions that waited."""
        self.synced = number
        current = self.segments[-1]
        self._unsynced = [
            segment
            for segment in self._unsynced
            if segment is current or self._last_of(segment) > number
        ]
        try:
            while self._later and self._later[0][0] <= number:
                _, action = self._later.popleft()
                action()
        except (StorageError, StorageClosed) as error:
            raise self.fail(error) from error

    def _last_of(self, segment: Segment) -> int:
        """Return the number of the last record in a segment."""
        later_starts = [other.first for other in self.segments if other.first > segment.first]
        return min(later_starts, default=self.written + 1) - 1

    def fail(self, error: BaseException) -> StoreBroken:
        """Mark the journal as broken, and return the error for the caller."""
        if self.broken is None:
            self.broken = str(error)
            self._broken_errno = getattr(error, "errno", None) or errno.EIO
        return StoreBroken(self.broken, self._broken_errno)

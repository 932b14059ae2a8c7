"""The log of all groups with a member on this node, in one directory.

Groups share a log in order to share syncs: a hundred groups cost the device as much as one. The log
is an append-only file format of its own. SQLite was never clearly faster and often took twice as
long (measure it with `benchmarks/workers/raft_storage.py`), and takes damage in its journal for the
end of the journal.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from holon_actors.distributed.consensus.core.effects import Recovered
from holon_actors.distributed.consensus.core.entries import Entry
from holon_actors.distributed.consensus.storage.errors import LogCorrupted
from holon_actors.distributed.consensus.storage.group_log import GroupLog
from holon_actors.distributed.consensus.storage.group_state import GroupState
from holon_actors.distributed.consensus.storage.journal import Journal, Segment
from holon_actors.distributed.consensus.storage.record_format import RecordKind
from holon_actors.distributed.consensus.storage.record_payloads import (
    NONSENSE,
    Opening,
    RecordPayload,
    decode_body,
    encode_body,
)
from holon_actors.distributed.consensus.storage.record_reader import offset_of
from holon_actors.distributed.consensus.storage.recovery import Extent, Found, recover
from holon_actors.distributed.consensus.storage.replay import PackedEntries, Piece, entries_of
from holon_actors.distributed.consensus.storage.segments import read_records, segment_name
from holon_actors.distributed.consensus.storage.settings import StoreSettings
from holon_actors.distributed.consensus.storage.snapshots import (
    ContentCheck,
    Snapshots,
    is_snapshot,
)
from holon_actors.distributed.consensus.wire.packing import pack_entries
from holon_actors.storage import Disk, StorageError

_COPY_BYTES = 256 << 10

_CLEAN_RATIO = 4  # bytes read and copied per byte written
_SEGMENTS_MIN = 2  # with this many segments or fewer cleaning is not worth it


async def repair(disk: Disk, found: Found, leftovers: Sequence[str]) -> list[Segment]:
    """Return the segments of the log, open and durable. Raises `StorageError`; the call can then be
    repeated.

    Useless files are deleted last, as they are needed until their replacement is durable. Records
    that may not be durable count from now on, so they are written again: after a failed write the
    operating system may regard them as written although they are not.
    """
    segments = [await _repaired(disk, extent, found.synced) for extent in found.segments]
    await disk.sync_names()
    gone = [*map(segment_name, found.useless), *leftovers]
    for name in gone:
        disk.remove(name)
    if gone:
        # If a crash brought a deleted segment back, it could be taken for the continuation of newer
        # records.
        await disk.sync_names()
    return segments


async def _repaired(disk: Disk, extent: Extent, synced: int) -> Segment:
    file = disk.open(segment_name(extent.segment))
    offset = extent.end
    if extent.last > synced:
        offset = offset_of(file.read(0, extent.end), extent.end, synced + 1)
    cut = file.size > extent.end
    if cut:
        file.truncate(extent.end)
    if offset < extent.end:
        file.write(offset, file.read(offset, extent.end - offset))
    if cut or offset < extent.end:
        await file.sync()
    return Segment(file, extent.segment, extent.first, extent.end)


# Copies the live entries of the oldest segment to the end of the log, so that the segment can be
# deleted.
#
# Without cleaning, a group that writes seldom would keep the whole log from its last write on. Only
# the oldest segment is cleaned, and only while less than half of the log is live. That bounds both
# the size of the log and the amount of copying. Each append does a little of the work, so that no
# append waits for all of it.


class Cleaning:
    """The cleaning of one segment. `states` maps the groups' numbers to their states."""

    def __init__(
        self, journal: Journal, segment: Segment, states: Mapping[int, GroupState]
    ) -> None:
        self._journal = journal
        self._segment = segment
        self._states = states
        self._steps = self._work()

    def advance(self, budget: int) -> bool:
        """Read and copy about `budget` bytes. Returns True once the segment is clean.

        Raises `StoreBroken`, `LogCorrupted` and `StorageError`.
        """
        if self._journal.segments[0].number > self._segment.number:
            return True  # the segment has been deleted, as none of it was live
        while budget > 0:
            done = next(self._steps, None)
            if done is None:
                return True
            budget -= done
        return False

    def _work(self) -> Iterator[int]:
        found: dict[int, PackedEntries] = {}
        for header, payload in read_records(self._segment.file, self._segment.number):
            if header.kind in {RecordKind.RECORD, RecordKind.COPY}:
                self._note(found, header.kind, *decode_body(payload))
            yield header.size
        for group, pieces in found.items():
            yield from self._copy_all(group, pieces)

    def _note(
        self, found: dict[int, PackedEntries], kind: int, body: RecordPayload, blob: bytes
    ) -> None:
        pieces = found.setdefault(body.group, PackedEntries())
        if kind == RecordKind.RECORD:
            pieces.cut(body)
        if body.last and any(self._live(body.group, body.first, body.last)):
            pieces.insert((body.first, body.last, blob))

    def _copy_all(self, group: int, pieces: PackedEntries) -> Iterator[int]:
        batch: list[Piece] = []
        size = 0
        for piece in pieces:
            batch.append(piece)
            size += len(piece[2])
            if size >= _COPY_BYTES:
                self._copy(group, batch)
                yield size
                batch, size = [], 0
        self._copy(group, batch)
        yield size

    def _copy(self, group: int, batch: list[Piece]) -> None:
        """Copy the entries of a batch that are still live: some may have died since
        they were read.
        """
        entries = {e.index: e for piece in batch for e in entries_of(piece)}
        for first, last in list(self._live(group, 1, max(entries, default=0))):
            live = [entries[index] for index in range(first, last + 1) if index in entries]
            if live:
                self._write(group, live)

    def _write(self, group: int, live: list[Entry]) -> None:
        first, last = live[0].index, live[-1].index
        blob = pack_entries(live)
        body = RecordPayload(group, 0, None, 0, 0, None, False, 0, 0, first, last)
        before = self._journal.bytes_written
        segment = self._journal.write(RecordKind.COPY, encode_body(body, blob))
        self._states[group].move(first, last, segment, self._journal.bytes_written - before)

    def _live(self, group: int, first: int, last: int) -> Iterator[tuple[int, int]]:
        """Return the live parts of a range of entries that lie in this segment."""
        for span in self._states[group].spans:
            if span.segment == self._segment.number and span.first <= last and span.last >= first:
                yield max(span.first, first), min(span.last, last)


@dataclass(frozen=True, kw_only=True)
class StoreStatistics:
    """Figures of a store. Sizes are in bytes."""

    groups: int
    segments: int
    log_bytes: int
    live_bytes: int  # approximate size of the records with live entries
    records_written: int
    records_synced: int


class LogStore:
    """The logs of one node's members. The store needs a disk for itself, and does not close it."""

    def __init__(self, disk: Disk, owner: str, settings: StoreSettings) -> None:
        self.owner = owner
        self._disk = disk
        self._settings = settings
        self._logs: dict[str, GroupLog] = {}
        self._by_number: dict[int, GroupState] = {}
        self._cleaning: Cleaning | None = None
        self._cleaned_at = 0  # `bytes_written` at the last step of cleaning
        self._groups_made = 0
        self._journal = Journal(disk, settings, self._opening)
        self._found: Found | None = None  # what `read` has found, until `begin`
        self._first_bytes = asyncio.Lock()

    @classmethod
    async def open(
        cls,
        disk: Disk,
        owner: str,
        settings: StoreSettings | None = None,
        *,
        check_content: ContentCheck | None = None,
    ) -> LogStore:
        """Open the store in a directory, or create it: `read` and `begin`."""
        store = await cls.read(disk, owner, settings, check_content=check_content)
        await store.begin()
        return store

    @classmethod
    async def read(
        cls,
        disk: Disk,
        owner: str,
        settings: StoreSettings | None = None,
        *,
        check_content: ContentCheck | None = None,
    ) -> LogStore:
        """Read and check all files in a directory, and snapshots with `check_content`, too. The
        directory stays unchanged until `begin`, so the caller can reject what is in it.

        Raises `LogCorrupted`, `FolderMismatch`, `SnapshotCorrupted`, `StorageError` and the errors
        of `check_content`.
        """
        store = cls(disk, owner, settings or StoreSettings())
        found = await recover(disk, owner)
        await store._take(found)
        for log in store._logs.values():
            if log.state.snapshot is not None:
                await log.snapshots.check(log.state.snapshot, check_content)
        store._found = found
        return store

    async def begin(self) -> None:
        """Repair or create the log, so that it takes records. Later calls do nothing. Raises
        `StorageError` and `StoreBroken`.
        """
        async with self._first_bytes:  # the members of a host may start at the same time
            found = self._found
            if found is None:
                return
            segments = await repair(self._disk, found, self._leftovers())
            if segments:
                self._journal.resume(segments, found.number - 1)
            else:
                self._journal.roll(max(found.useless, default=0) + 1)
                await self._journal.sync()
            self._found = None

    @property
    def groups(self) -> tuple[str, ...]:
        """The names of all groups that have stored a record."""
        return tuple(name for name, log in self._logs.items() if log.named)

    def log(self, group: str) -> GroupLog:
        """Return the log of a group. The same name always returns the same object."""
        if group not in self._logs:
            self._groups_made += 1
            state = GroupState(self._groups_made, group)
            self._logs[group] = self._log(state, None, named=False)
        return self._logs[group]

    def statistics(self) -> StoreStatistics:
        """Return the current figures of the store."""
        journal = self._journal
        return StoreStatistics(
            groups=len(self.groups),
            segments=len(journal.segments),
            log_bytes=journal.size,
            live_bytes=sum(log.state.live_bytes for log in self._logs.values()),
            records_written=journal.written,
            records_synced=journal.synced,
        )

    async def close(self) -> None:
        """Mark all records as durable and close the files. Raises `StoreBroken`."""
        try:
            if self._journal.broken is None and self._found is None:
                await self._journal.sync()
                self._journal.write(RecordKind.MARK, ())
                self._journal.trim()
                await self._journal.sync()
        finally:
            self._journal.close()
            for log in self._logs.values():
                log.snapshots.close()

    async def _take(self, found: Found) -> None:
        for group in found.replay.groups.values():
            state = group.state
            try:
                for _ in group.unpacking():
                    await asyncio.sleep(0)  # lets other members in this process go on
                recovered = group.recovered()
            except ValueError as error:
                extent = found.segments[-1]
                raise LogCorrupted(segment_name(extent.segment), extent.end, str(error)) from error
            self._logs[state.name] = self._log(state, recovered, named=True)
        self._groups_made = max(found.replay.groups, default=0)
        if found.replay.opening is not None:
            self._groups_made = max(self._groups_made, found.replay.opening.groups_made)

    def _log(self, state: GroupState, recovered: Recovered | None, *, named: bool) -> GroupLog:
        self._by_number[state.number] = state
        snapshots = Snapshots(self._disk, state.number)
        return GroupLog(self._journal, snapshots, state, recovered, self._appended, named=named)

    def _leftovers(self) -> list[str]:
        """Return the names of the snapshot files that no record refers to."""
        logs = self._logs.values()
        known = {log.snapshots.name(log.state.snapshot) for log in logs if log.state.snapshot}
        return [name for name in self._disk.names() if is_snapshot(name) and name not in known]

    def _appended(self, compacted: bool) -> None:
        """Clean a little after each record."""
        if self._cleaning is not None:
            self._clean(self._cleaning)
        if compacted:
            self._tidy()

    def _clean(self, cleaning: Cleaning) -> None:
        written = self._journal.bytes_written
        budget, self._cleaned_at = _CLEAN_RATIO * (written - self._cleaned_at), written
        try:
            if cleaning.advance(budget):
                self._cleaning = self._next_cleaning()
                self._tidy()
        except (*NONSENSE, StorageError) as error:
            raise self._journal.fail(error) from error

    def _next_cleaning(self) -> Cleaning | None:
        """Return the cleaning of the oldest segment if less than half of the log is live, else
        None.
        """
        segments = self._journal.segments
        live = sum(log.state.live_bytes for log in self._logs.values())
        size = sum(segment.end - segment.opened for segment in segments)
        if size < 2 * live + _SEGMENTS_MIN * self._settings.segment_bytes:
            return None
        head = self._head(segments[-1].number)
        oldest = next(segment for segment in segments if segment.number == head)
        if oldest is segments[-1]:
            return None
        return Cleaning(self._journal, oldest, self._by_number)

    def _tidy(self) -> None:
        """Start a new segment once enough old segments are dead, so that they can be deleted."""
        journal = self._journal
        head = self._head(journal.segment)
        dead = sum(s.end for s in journal.segments if s.number < head)
        if dead >= self._settings.segment_bytes // 2:
            journal.roll(journal.segment + 1)

    def _opening(self, segment: int, number: int) -> Opening:
        head = self._head(segment)
        head_number = next((s.first for s in self._journal.segments if s.number == head), number)
        if self._cleaning is None:
            self._cleaning = self._next_cleaning()
            self._cleaned_at = self._journal.bytes_written
        groups = tuple(log.state.standing for log in self._logs.values() if log.named)
        return Opening(self.owner, head, head_number, self._groups_made, groups)

    def _head(self, newest: int) -> int:
        """Return the number of the first segment with live entries."""
        states = self._by_number.values()
        return min((span.segment for state in states for span in state.spans), default=newest)

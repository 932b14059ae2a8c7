"""The log of all groups with a member on this node, in one directory.

Groups share a log in order to share syncs: a hundred groups cost the device as much as one. The log
is an append-only file format of its own. SQLite was never clearly faster and often took twice as
long (measure it with `benchmarks/workers/raft_storage.py`), and takes damage in its journal for the
end of the journal.

`LogStore` opens a directory in two steps: `read` recovers and checks the log without changing it,
and `begin` repairs it. After that the store hands out a `GroupLog` for each group, and gets rid of
old segments as records are appended (`cleaning.py`).

A *segment* is one file of the log, and a *record* is one write to it. An entry is *live* until it
is truncated, or compacted into a snapshot. The *head* is the first segment with live entries, and
the segments before it are *dead*.

Space is preallocated 1 MiB at a time. While less than half of the log is live, the oldest segment's
live records are copied forward, so that the segment can be deleted.
"""

import asyncio
from dataclasses import dataclass

from holon_actors.distributed.consensus.core.effects import Recovered
from holon_actors.distributed.consensus.storage.cleaning import Cleaning
from holon_actors.distributed.consensus.storage.errors import LogCorrupted
from holon_actors.distributed.consensus.storage.group_log import GroupLog
from holon_actors.distributed.consensus.storage.group_state import GroupState
from holon_actors.distributed.consensus.storage.journal import Journal
from holon_actors.distributed.consensus.storage.record_format import RecordKind
from holon_actors.distributed.consensus.storage.record_payloads import NONSENSE, Opening
from holon_actors.distributed.consensus.storage.recovery import Found, recover
from holon_actors.distributed.consensus.storage.repair import repair
from holon_actors.distributed.consensus.storage.segments import segment_name
from holon_actors.distributed.consensus.storage.settings import StoreSettings
from holon_actors.distributed.consensus.storage.snapshots import (
    ContentCheck,
    Snapshots,
    is_snapshot,
)
from holon_actors.storage import Disk, StorageError

_CLEAN_RATIO = 4  # bytes read and copied per byte written
_SEGMENTS_MIN = 2  # with this many segments or fewer cleaning is not worth it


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
        self._begin_lock = asyncio.Lock()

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
        recovered_log = await recover(disk, owner)
        await store._take(recovered_log)
        for log in store._logs.values():
            if log.state.snapshot is not None:
                await log.snapshots.check(log.state.snapshot, check_content)
        store._found = recovered_log
        return store

    async def begin(self) -> None:
        """Repair or create the log, so that it takes records. Later calls do nothing. Raises
        `StorageError` and `StoreBroken`.
        """
        async with self._begin_lock:  # the members of a host may start at the same time
            recovered_log = self._found
            if recovered_log is None:
                return
            segments = await repair(self._disk, recovered_log, self._leftovers())
            if segments:
                self._journal.resume(segments, recovered_log.number - 1)
            else:
                self._journal.roll(max(recovered_log.useless, default=0) + 1)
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

    async def _take(self, recovered_log: Found) -> None:
        """Create a `GroupLog` for each recovered group. Raises `LogCorrupted` if entries are
        missing.
        """
        for group in recovered_log.replay.groups.values():
            state = group.state
            try:
                for _ in group.unpacking():
                    await asyncio.sleep(0)  # lets other members in this process go on
                recovered = group.recovered()
            except ValueError as error:
                extent = recovered_log.segments[-1]
                raise LogCorrupted(segment_name(extent.segment), extent.end, str(error)) from error
            self._logs[state.name] = self._log(state, recovered, named=True)
        self._groups_made = max(recovered_log.replay.groups, default=0)
        if recovered_log.replay.opening is not None:
            self._groups_made = max(self._groups_made, recovered_log.replay.opening.groups_made)

    def _log(self, state: GroupState, recovered: Recovered | None, *, named: bool) -> GroupLog:
        self._by_number[state.number] = state
        snapshots = Snapshots(self._disk, state.number)
        return GroupLog(self._journal, snapshots, state, recovered, self._appended, named=named)

    def _leftovers(self) -> list[str]:
        """Return the names of the snapshot files that no record refers to."""
        logs = self._logs.values()
        referenced = {log.snapshots.name(log.state.snapshot) for log in logs if log.state.snapshot}
        return [name for name in self._disk.names() if is_snapshot(name) and name not in referenced]

    def _appended(self, compacted: bool) -> None:
        """Clean a little after each record."""
        if self._cleaning is not None:
            self._clean(self._cleaning)
        if compacted:
            self._tidy()

    def _clean(self, cleaning: Cleaning) -> None:
        written = self._journal.bytes_written
        budget = _CLEAN_RATIO * (written - self._cleaned_at)
        self._cleaned_at = written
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
        dead_bytes = sum(segment.end for segment in journal.segments if segment.number < head)
        if dead_bytes >= self._settings.segment_bytes // 2:
            journal.roll(journal.segment + 1)

    def _opening(self, segment: int, number: int) -> Opening:
        """Return the first record of a new segment, given the numbers of the segment and the
        record. Also starts a cleaning if one is due.
        """
        head = self._head(segment)
        head_number = next(
            (old.first for old in self._journal.segments if old.number == head), number
        )
        if self._cleaning is None:
            self._cleaning = self._next_cleaning()
            self._cleaned_at = self._journal.bytes_written
        groups = tuple(log.state.standing for log in self._logs.values() if log.named)
        return Opening(self.owner, head, head_number, self._groups_made, groups)

    def _head(self, newest: int) -> int:
        """Return the number of the first segment with live entries."""
        segments: list[int] = []
        for state in self._by_number.values():
            segments += [span.segment for span in state.spans]
        return min(segments, default=newest)

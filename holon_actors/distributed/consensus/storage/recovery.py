"""Finds the durable part of a log. Only reads, and changes nothing.

The newest segment records where the log starts. From there on every record must be present and
undamaged. The first bad record marks either the end of the log, or the rest of writes that were
never synced and are ignored, or damage. It is damage if a later record knows the bad one to be
durable, and also if the bad record does not look like a torn write.

In rare cases the ignored records include the newest segment itself. The start that it records does
not count then. The log is read again, from the start that the newest valid segment records.

A *segment* is one file of the log, and a *record* is one write to it. A write is *torn* if a crash
has let only a part of it reach the disk.
"""

import asyncio
from dataclasses import dataclass, field
from typing import NamedTuple

from holon_actors.distributed.consensus.storage.errors import LogCorrupted
from holon_actors.distributed.consensus.storage.gc_pause import collector_paused
from holon_actors.distributed.consensus.storage.record_format import HEADER
from holon_actors.distributed.consensus.storage.record_payloads import NONSENSE, Opening
from holon_actors.distributed.consensus.storage.record_reader import (
    Damage,
    RecordReader,
    synced_behind,
)
from holon_actors.distributed.consensus.storage.replay import Replay
from holon_actors.distributed.consensus.storage.segments import (
    peek,
    read_segment,
    segment_name,
    segment_numbers,
)
from holon_actors.storage import Disk


class Extent(NamedTuple):
    """The valid part of a segment."""

    segment: int
    first: int  # number of the first record
    last: int  # number of the last valid record
    end: int  # offset after the last valid record


@dataclass
class Found:
    """A recovered log. Without segments there is no log."""

    replay: Replay = field(default_factory=Replay)
    segments: list[Extent] = field(default_factory=list)
    number: int = 1  # number of the next record
    synced: int = 0  # number of the last record known to be durable
    useless: list[int] = field(default_factory=list)  # segments to be deleted


async def recover(disk: Disk, owner: str) -> Found:
    """Read the log in a directory. Raises `LogCorrupted`, `FolderMismatch` and `StorageError`."""
    segments = segment_numbers(disk)
    peeks = {segment: peek(disk, segment, owner) for segment in segments}
    for segment in reversed(segments):
        if peeks[segment] is not None:
            break
        _must_be_torn(disk, segment)
    last = segments[-1] if segments else 0
    while True:
        reading = Reading(disk, segments, peeks, last)
        log = await reading.run()
        if reading.last == last:
            needed = {extent.segment for extent in log.segments}
            log.useless = [segment for segment in segments if segment not in needed]
            return log
        last = reading.last


def _must_be_torn(disk: Disk, segment: int) -> None:
    """Raise `LogCorrupted` for a segment with a damaged header, unless a crash may have caused
    it.
    """
    records = RecordReader(read_segment(disk, segment), segment)
    for _ in records:
        return
    assert records.damage is not None
    if not records.damage.torn:
        raise LogCorrupted(segment_name(segment), records.damage.offset, records.damage.reason)


class Reading:
    """Reads the log from the position given by the newest segment up to `last`."""

    def __init__(
        self, disk: Disk, segments: list[int], peeks: dict[int, Opening | None], last: int
    ) -> None:
        self.last = last  # after `run`: the newest valid segment
        self._disk = disk
        self._segments = segments
        self._found = Found()
        readable = [number for number in segments if number <= last and peeks[number] is not None]
        newest = max(readable, default=None)
        peeked = None if newest is None else peeks[newest]
        self._head = segments[0] if segments else 0
        if peeked is not None:
            self._head = peeked.head
            self._found.number = peeked.head_number

    async def run(self) -> Found:
        """Return the log. Raises the errors of `recover`."""
        if not self.last:
            return self._found
        for segment in range(self._head, self.last + 1):
            if not self._take(segment):
                self.last = self._last_before(segment)
                break
            await asyncio.sleep(0)  # reading a segment takes a while
        return self._found

    def _last_before(self, broken: int) -> int:
        if self._found.segments:
            return self._found.segments[-1].segment
        return max((segment for segment in self._segments if segment < broken), default=0)

    def _take(self, segment: int) -> bool:
        """Read a segment. Returns False if the log ends within it, or before it."""
        if segment not in self._segments:
            self._check_damage(segment, b"", Damage(0, True, "the file is missing"))
            return False
        data = read_segment(self._disk, segment)
        first = self._found.number
        records = RecordReader(data, segment, first)
        with collector_paused(staying=True):
            self._replay(records, segment)
        if records.offset > HEADER:
            self._found.segments.append(Extent(segment, first, records.number - 1, records.offset))
            self._found.number = records.number
            self._found.synced = records.synced
        if records.damage is not None:
            self._check_damage(segment, data, records.damage)
            return False
        return True

    def _replay(self, records: RecordReader, segment: int) -> None:
        previous_group = None
        try:
            for kind, payload in records:
                group = self._found.replay.take(kind, payload, segment)
                if group is not None and group is previous_group:
                    # After two records of one group, more are likely: try the fast path.
                    group.take_runs(records, segment)
                previous_group = group
        except NONSENSE as error:
            reason = f"record {records.number - 1}, which ends there, is invalid: {error}"
            raise LogCorrupted(segment_name(segment), records.offset, reason) from error

    def _check_damage(self, segment: int, data: bytes, damage: Damage) -> None:
        """Raise `LogCorrupted` if durable data is damaged."""
        name = segment_name(segment)
        number = self._found.number
        synced = synced_behind(data, damage.offset, segment)
        for later in self._segments:
            if later > segment:
                synced = max(synced, synced_behind(read_segment(self._disk, later), 0, later))
        if synced >= number:
            reason = f"{damage.reason}, and record {number} was durable"
            raise LogCorrupted(name, damage.offset, reason)
        if not damage.torn:
            raise LogCorrupted(name, damage.offset, damage.reason)

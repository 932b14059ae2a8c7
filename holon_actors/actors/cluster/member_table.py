"""The member table of a node: a record per address, with local notes that are not gossiped.

The table merges records and counts members. `view` and `swim` decide what follows from a change.

A *record* is what the nodes gossip about one member. A member is *gone* if it has left or is down.
A *poll* asks the accusers of a suspect whether they still accuse it.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from dataclasses import dataclass

from holon_actors.actors.cluster.member_state import FINAL, RANKS, MemberRecord, merge


@dataclass(slots=True)
class MemberEntry:
    """A record with the notes of this node. Times are on the clock of this node."""

    record: MemberRecord
    since: float  # when the member entered its state, as far as this node knows
    quorum_since: float | None = None  # when this node first saw a majority of accusers
    poll_at: float = 0.0  # no poll about the member before this time
    # The incarnation and refutation number at which this node last probed the suspect itself.
    checked: tuple[int, int] | None = None
    fading: bool = False  # gone for so long that the record is no longer gossiped


class MemberTable:
    """Records by address. Invariant: never more than `members_max`."""

    def __init__(self, members_max: int) -> None:
        self._members_max = members_max
        self._entries: dict[str, MemberEntry] = {}
        self._digest: int | None = None
        self.version = 0  # grows with every change

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, address: str) -> bool:
        return address in self._entries

    def __getitem__(self, address: str) -> MemberEntry:
        return self._entries[address]

    def __iter__(self) -> Iterator[MemberEntry]:
        return iter(list(self._entries.values()))

    def get(self, address: str) -> MemberEntry | None:
        """Return the entry for an address, or None."""
        return self._entries.get(address)

    def records(self) -> tuple[MemberRecord, ...]:
        """Return all records except fading ones, in the order in which they became known."""
        return tuple(entry.record for entry in self._entries.values() if not entry.fading)

    def present(self) -> dict[str, MemberRecord]:
        """Return the records of members that have neither left nor are down, by address."""
        entries = self._entries.items()
        return {address: entry.record for address, entry in entries if entry.record.present}

    def learn(self, record: MemberRecord, now: float) -> MemberRecord | None:
        """Merge a record. Returns None if the table did not change.

        Otherwise returns the previous record, or `record` itself if the address is new. In a full
        table a new member replaces the member that has been gone for longest. The new member is
        rejected if no member is gone, or if it is gone itself.
        """
        entry = self._entries.get(record.address)
        if entry is None:
            if len(self._entries) >= self._members_max and not self._free_slot(record):
                return None
            self._entries[record.address] = MemberEntry(record, now)
            self._changed()
            return record
        before = entry.record
        after = merge(before, record)
        if after is before or after == before:
            return None
        self.replace(after, now)
        return before

    def _free_slot(self, record: MemberRecord) -> bool:
        """Make room for a new member by dropping the one that is gone for longest, if any is."""
        entries = self._entries.items()
        gone = [(entry.since, address) for address, entry in entries if not entry.record.present]
        if not gone or not record.present:
            return False
        _, longest_gone = min(gone)
        del self._entries[longest_gone]
        return True

    def replace(self, record: MemberRecord, now: float) -> None:
        """Replace the record for an address."""
        entry = self._entries[record.address]
        before = entry.record
        entry.record = record
        if _phase(before) != _phase(record):
            entry.since = now
            entry.quorum_since = None
            entry.fading = False
        self._changed()

    def forget(self, now: float, after_s: float) -> list[str]:
        """Drop members that have been gone for `after_s` seconds. Returns their addresses.

        A record fades after half the time, and is then no longer gossiped. Otherwise a node that
        has dropped a member would learn of the member again from a node that drops it later.
        """
        dropped: list[str] = []
        for address, entry in list(self._entries.items()):
            if entry.record.state not in FINAL or now - entry.since < after_s / 2:
                continue
            if not entry.fading:
                entry.fading = True
                self._changed()
            if now - entry.since >= after_s:
                del self._entries[address]
                dropped.append(address)
        return dropped

    def shift(self, seconds: float) -> None:
        """Move all times on by a pause of this node, so that the pause counts against no member."""
        for entry in self._entries.values():
            entry.since += seconds
            if entry.quorum_since is not None:
                entry.quorum_since += seconds

    def digest(self) -> int:
        """Return a checksum of the records. Equal tables have equal digests, and different tables
        hardly ever do.
        """
        if self._digest is None:
            lines = sorted(_line(record) for record in self.records())
            self._digest = zlib.crc32("\n".join(lines).encode())
        return self._digest

    def _changed(self) -> None:
        self._digest = None
        self.version += 1


def _phase(record: MemberRecord) -> tuple[int, int, int]:
    """Return a value that changes whenever the time in a member's state is to start anew."""
    # A member that refuted a suspicion and is suspected again gets the full time again.
    suspected = record.refutation if record.state == "suspect" else 0
    return record.incarnation, RANKS[record.state], suspected


def _line(record: MemberRecord) -> str:
    """Return the text of a record from which the digest is computed."""
    votes = ",".join(f"{vote.accuser}:{vote.stamp}:{vote.members}" for vote in record.votes)
    return (
        f"{record.address} {record.incarnation} {record.refutation} {record.state} "
        f"{record.voter:d} {','.join(record.witnesses)} {votes}"
    )

"""One group's view of the log that all groups of a host share.

`GroupLog` writes the records of the group's core to the shared `Journal`, and keeps the group's
`GroupState` up to date. It also stores the ids that `member/handshake.py` checks: that of the
group, that of this directory, and those of the other members' directories.

A *record* is the changes of one step of the core, the pure Raft algorithm. A *host* is the part of
a process that members of several groups share. A `folder_id` is a directory id.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial

import msgpack

from holon_actors.distributed.consensus.core.effects import Record, Recovered
from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.storage.group_state import GroupState
from holon_actors.distributed.consensus.storage.journal import Journal
from holon_actors.distributed.consensus.storage.record_format import RecordKind
from holon_actors.distributed.consensus.storage.record_payloads import body_of, encode_body
from holon_actors.distributed.consensus.storage.snapshots import Snapshots
from holon_actors.distributed.consensus.wire.packing import pack_entries
from holon_actors.storage import Told


@dataclass(eq=False, repr=False)
class GroupLog:
    """The log of one group, as used by its member.

    `recovered` is the state found when the store was opened, or None for a new group and after the
    first append. The state holds all entries, so do not keep a reference.
    """

    _journal: Journal
    snapshots: Snapshots
    state: GroupState
    recovered: Recovered | None
    _appended: Callable[[bool], None]  # called with True if a snapshot has replaced entries
    named: bool  # True once the log has a record with the group's name

    @property
    def name(self) -> str:
        """The name of the group."""
        return self.state.name

    @property
    def group_id(self) -> int:
        """The id of the group, different from other groups with the same name. 0: not known yet."""
        return self.state.group_id

    @property
    def folder_id(self) -> int:
        """The id of this directory, different from the member's earlier directories."""
        return self.state.folder_id

    @property
    def established(self) -> Mapping[str, int]:
        """The directory ids of the other members that are known to have had a log. A negative id is
        in doubt.
        """
        return self.state.established

    def found(self, group_id: int, folder_id: int) -> None:
        """Start the member in a new group, without knowledge of other members. Durable with the
        next appended record. Raises `StoreBroken`.
        """
        self.state.folder_id = folder_id
        self.state.established.clear()
        self.belong_to(group_id)

    def belong_to(self, group_id: int) -> None:
        """Set the group id. Durable with the next appended record. Raises `StoreBroken`."""
        self._journal.check()
        self.state.group_id = group_id
        self._write_identity()

    def establish(self, member: str, folder_id: int) -> None:
        """Record that a member has a log in the directory `folder_id`. Durable with the next
        appended record. Raises `StoreBroken`.
        """
        self._journal.check()
        self.state.established[member] = folder_id
        self._write_identity()

    def forget(self, members: Iterable[str]) -> None:
        """Delete the directory ids of some members. Durable with the next appended record. Raises
        `StoreBroken`.
        """
        self._journal.check()
        for member in members:
            self.state.established.pop(member, None)
        self._write_identity()

    def doubt(self) -> None:
        """Mark all directory ids as doubtful, as members may have been replaced. Durable with the
        next appended record. Raises `StoreBroken`.
        """
        self._journal.check()
        established = self.state.established
        for member, folder_id in established.items():
            established[member] = -abs(folder_id)
        self._write_identity()

    def append(self, record: Record, packed: bytes | None = None) -> None:
        """Write a record after those before it. `sync` makes it durable.

        `packed` is the result of `pack_entries` for the record's entries, if the caller has it
        already. Raises `StoreBroken`.
        """
        self._journal.check()
        assert self._fits(record), f"{record.entries[0].index} follows {self.state.last_index}"
        if record.snapshot is not None:
            assert self.snapshots.holds(record.snapshot), f"{record.snapshot} is not durable"
        self.recovered = None
        if not self.named:
            self._write_identity()
        if packed is None:
            packed = pack_entries(record.entries) if record.entries else b""
        body = body_of(self.state.number, record)
        before = self._journal.bytes_written
        segment = self._journal.write(RecordKind.RECORD, encode_body(body, packed))
        self.state.take(body, segment, self._journal.bytes_written - before)
        if record.snapshot is not None:
            self._journal.when_synced(partial(self._remove_before, record.snapshot))
        self._appended(record.snapshot is not None)

    async def sync(self) -> None:
        """Wait until all records appended before this call are durable. Raises `StoreBroken`.

        Groups that wait at the same time share a sync.
        """
        await self._journal.sync()

    def sync_then(self, callback: Told) -> None:
        """Like `sync`, but call `callback` at the end, with None or a `StoreBroken`."""
        self._journal.sync_then(callback)

    def _remove_before(self, snapshot: SnapshotMeta) -> None:
        # A later record may have replaced the snapshot by another of the same index.
        if self.state.snapshot == snapshot:
            self.snapshots.remove_before(snapshot)

    def _write_identity(self) -> None:
        state = self.state
        identity = [state.group_id, state.folder_id, state.established]
        self._journal.write(
            RecordKind.GROUP, [msgpack.packb([state.number, state.name, *identity])]
        )
        self.named = True

    def _fits(self, record: Record) -> bool:
        """Return True if the record's entries follow on the log without a gap."""
        if not record.entries:
            return True
        last = self.state.last_index
        if record.snapshot is not None and record.reset:
            last = record.snapshot.index
        if record.truncate_from:
            last = min(last, record.truncate_from - 1)
        return record.entries[0].index == last + 1

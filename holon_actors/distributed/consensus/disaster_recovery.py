"""Recovers a group that has lost the disks of a majority for good.

The remaining members may lack acknowledged commands, and no rule can tell whether they do. So an
operator has to choose the member whose directory is used. `force_new_group` makes a new group of
it, with a new id, so that old members that come back never mix with the new group.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from holon_actors.actors.remote.endpoints import absolute_url, checked_endpoint
from holon_actors.distributed.consensus.apply.snapshot_codec import check_readable
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import Recovered
from holon_actors.distributed.consensus.member.bootstrap import configuration_of, make_alone
from holon_actors.distributed.consensus.member.identity import founding_id
from holon_actors.distributed.consensus.storage import GroupLog, LogStore
from holon_actors.errors import ConfigError
from holon_actors.storage import Disk, OsDisk
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.distributed.consensus.survivor.ForcedGroup")
@dataclass(frozen=True, kw_only=True)
class ForcedGroup:
    """A new group that was created from the log of one member, up to the entry `last_index`.
    `without` lists the other members of the old group.
    """

    group: str
    last_index: int
    without: tuple[str, ...]


async def force_new_group(
    node_id: str,
    data_dir: str | Path | None = None,
    *,
    group: str | None = None,
    address: str | None = None,
    disk: Disk | None = None,
    rng: random.Random | None = None,
) -> tuple[ForcedGroup, ...]:
    """Recover a Raft group that has lost its majority, from the data of one member.

    The member `node_id` becomes the only member of a new group, with all entries in its data
    directory `data_dir` (or on `disk`). Uncommitted entries become committed. Without `group`, this
    applies to every group in the directory. The member must not be running. Afterwards, start it as
    usual and add other members. Pass `address` if the log has no address for the member, because it
    had been removed or not yet added. Its next start calls `StateMachine.after_recovery`.

    Use this only if a majority is lost permanently: members that are still running continue without
    this one. Raises `ConfigError` if the directory has no entries of the group or the address is
    missing, `InvalidAddress`, `DiskLocked` if the member is running, `FolderMismatch`,
    `LogCorrupted`, `SnapshotCorrupted`, `StoreBroken` and `StorageError`.
    """
    own_disk = None
    if disk is None:
        disk = own_disk = _disk_in(data_dir)
    try:
        rng = rng or random.Random()  # noqa: S311  # no secret
        return await _force(disk, node_id, group, address, rng)
    finally:
        if own_disk is not None:
            own_disk.close()


def _disk_in(data_dir: str | Path | None) -> OsDisk:
    if data_dir is None:
        raise ConfigError("data_dir= is missing: pass the directory that holds the member's log")
    # Opening the directory would create a lock and a log there, so look first.
    if not any(Path(data_dir).glob("log-*")):
        raise ConfigError(f"there is no Raft log in {str(data_dir)!r}")
    return OsDisk(data_dir, lock=True)


async def _force(
    disk: Disk, node: str, group: str | None, address: str | None, rng: random.Random
) -> tuple[ForcedGroup, ...]:
    store = await LogStore.open(disk, node, check_content=check_readable)
    try:
        survivors = [_Survivor.of(log, node, address) for log in _logs(store, node, group)]
        return tuple([await survivor.start(rng) for survivor in survivors])
    finally:
        await store.close()


def _logs(store: LogStore, node: str, group: str | None) -> list[GroupLog]:
    names = store.groups if group is None else (group,)
    logs = [store.log(name) for name in names if name in store.groups]
    logs_with_entries = [log for log in logs if log.state.last_index]
    if not logs_with_entries:
        description = "any group" if group is None else f"the group {group}"
        raise ConfigError(f"{node} has no log entries of {description}")
    return logs_with_entries


@dataclass(frozen=True)
class _Survivor:
    """A member whose log is to start a new group."""

    node: str
    address: str
    log: GroupLog
    recovered: Recovered
    before: Configuration

    @classmethod
    def of(cls, log: GroupLog, node: str, address: str | None) -> Self:
        """Return the member that has this log. Raises `ConfigError` and `InvalidAddress`."""
        recovered = log.recovered
        assert recovered is not None  # nothing was appended since the store was opened
        before = configuration_of(recovered)
        address = absolute_url(address) if address else dict(before.addresses).get(node)
        if address is None:
            raise ConfigError(
                f"{node} had been removed from {log.name}, or not yet added: specify its address"
                " (address=, --address)"
            )
        checked_endpoint(address)
        return cls(node, address, log, recovered, before)

    async def start(self, rng: random.Random) -> ForcedGroup:
        """Make the member the only one of a new group. Raises `StoreBroken`."""
        log = self.log
        last_index = self.log.state.last_index
        group_id = founding_id(log.name, {self.node: self.address}, rng)
        log.found(group_id, rng.getrandbits(62) + 1)
        await make_alone(log, self.recovered, self.node, self.address, forced=True)
        without = tuple(name for name in self.before.members if name != self.node)
        return ForcedGroup(group=log.name, last_index=last_index, without=without)

"""Starts a member: from the state on its disk, as a founder of a new group, or as a member that
joins. A *founder* is one of the initial members. `take_state` is the entry point.

This module also finishes a disaster recovery. After `force_new_group` the log may lack commands, so
the state machine has to skip the numbers that those commands may have used. It does so at the next
start, and a snapshot replaces the log. No other member ever applies that step, so members of any
version come to the same state.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from holon_actors.actors.kernel.address import check_name
from holon_actors.actors.remote.endpoints import (
    checked_endpoint,
    endpoint_text,
    findable_endpoint,
    reachable,
)
from holon_actors.distributed.consensus.apply.applier import Applier, origin_of
from holon_actors.distributed.consensus.apply.group_clock import GroupClock
from holon_actors.distributed.consensus.client.targets import checked_members
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import Record, Recovered
from holon_actors.distributed.consensus.core.entries import Entry, EntryKind, SnapshotMeta
from holon_actors.distributed.consensus.core.raft import Raft
from holon_actors.distributed.consensus.errors import GroupMismatch
from holon_actors.distributed.consensus.member.identity import founders_id, founding_id
from holon_actors.distributed.consensus.member.lost_log import check_log
from holon_actors.distributed.consensus.member.member_state import MemberState
from holon_actors.distributed.consensus.member.peers import elsewhere
from holon_actors.distributed.consensus.member.snapshotting import Slices, restore
from holon_actors.distributed.consensus.settings import RaftSettings
from holon_actors.distributed.consensus.state_machine import StateMachine
from holon_actors.distributed.consensus.storage import GroupLog, LogStore
from holon_actors.errors import ConfigError

if TYPE_CHECKING:
    import random


_CONFIGURATION = int(EntryKind.CONFIGURATION)  # faster to compare than the member of an enum


def configuration_of(recovered: Recovered) -> Configuration:
    """Return the configuration in force at the end of a log."""
    for _, _, kind, data in reversed(recovered.entries):  # This often scans all of a long log.
        if kind == _CONFIGURATION:
            return Configuration.decode(data)
    return recovered.snapshot.configuration


def has_moved(recovered: Recovered, node: str, address: str) -> bool:
    """True if the only member of a group has a new address. No other member has to
    learn of that.
    """
    addresses = configuration_of(recovered).addresses
    return [name for name, _ in addresses] == [node] and addresses != ((node, address),)


def was_forced(recovered: Recovered, node: str) -> bool:
    """True if the member has not run since `force_new_group`.

    `make_alone` leaves a sign that no election can leave: the member has voted for itself, and the
    only entry of that term is a configuration. An elected leader starts with an empty entry.
    """
    latest = [entry.kind for entry in recovered.entries[-2:] if entry.term == recovered.term]
    return (
        latest == [_CONFIGURATION]
        and recovered.vote == node
        and recovered.snapshot.term < recovered.term
    )


async def finish_recovery(
    log: GroupLog, recovered: Recovered, applier: Applier, machine: StateMachine, floor: int
) -> Recovered:
    """Apply the log, call `after_recovery`, and replace the log by a snapshot. If this is
    interrupted, the next start repeats it. Raises the errors of the disk and of `Applier`.
    """
    if type(machine).after_recovery is StateMachine.after_recovery:
        return recovered
    slices = Slices()
    for entry in recovered.entries:
        while applier.index < entry.index:
            applier.apply(entry, late=slices.late)
            await slices.stepped()
    machine.after_recovery(floor)
    index = applier.index
    term = applier.term
    writer = log.snapshots.create(index, term)
    try:
        for part in applier.parts():
            data = part() if callable(part) else part
            await writer.write(data)
            await slices.stepped()
    except BaseException:
        writer.discard()
        raise
    meta = await writer.finish(applier.configuration)
    log.append(Record(0, term, recovered.vote, index, snapshot=meta, reset=True))
    await log.sync()
    return Recovered(term, recovered.vote, index, meta, index, term)


async def make_alone(
    log: GroupLog, recovered: Recovered, node: str, address: str, *, forced: bool = False
) -> Recovered:
    """Append a configuration with `node` as the only member, before the member starts. Raises
    `StoreBroken`.

    The entry has a new term, in which no other member can have led, and commits the entries before
    it. For the core it is an ordinary entry.
    """
    vote = node if forced else None  # see `was_forced`
    term = recovered.term + 1
    index = recovered.compacted_index + len(recovered.entries) + 1
    configuration = Configuration(voters=(node,), addresses=((node, address),))
    entry = Entry(index, term, EntryKind.CONFIGURATION, configuration.encode())
    log.append(Record(0, term, vote, recovered.commit, entries=(entry,)))
    await log.sync()
    return replace(recovered, term=term, vote=vote, entries=(*recovered.entries, entry))


def check_members(node: str, members: Mapping[str, str]) -> dict[str, str]:
    """Return the `members=` of a group, checked, with the addresses as processes in other
    directories know them. Raises `ConfigError` or `InvalidAddress`.
    """
    members = checked_members(members)
    if node not in members:
        raise ConfigError(f"members= has no {node!r}: list the names and addresses of all members")
    names_by_endpoint: dict[str, str] = {}
    for name, url in members.items():
        check_name(name)
        endpoint = findable_endpoint(url) if len(members) > 1 else checked_endpoint(url)
        if endpoint in names_by_endpoint:
            raise ConfigError(
                f"{names_by_endpoint[endpoint]} and {name} have the same address, {url}"
            )
        names_by_endpoint[endpoint] = name
    return members


def check_address(member_state: MemberState, url: str) -> None:
    """Check that other members, if any, will find this member at `url`. Raises `ConfigError`."""
    addresses = dict(member_state.configuration.addresses)
    configured_url = addresses.get(member_state.node, url)
    if len(addresses) <= 1:
        return
    if elsewhere(endpoint_text(configured_url), reachable(endpoint_text(url))):
        raise ConfigError(
            f"the Raft group {member_state.group} knows {member_state.node} at {configured_url},"
            f" not at {url}: a member cannot change its address; replace it with a new member"
            " instead"
        )


def first_configuration(members: Mapping[str, str], join: bool) -> Configuration:
    """Return the configuration before the first log entry: all `members`, or an empty configuration
    for a member joining an existing group.
    """
    if join:
        return Configuration()
    addresses = tuple(sorted(members.items()))
    return Configuration(voters=tuple(sorted(members)), addresses=addresses)


async def take_state(
    store: LogStore,
    group: str,
    node: str,
    address: str,
    first: Configuration,
    machine: StateMachine,
    settings: RaftSettings,
    rng: random.Random,
    local: float,
) -> MemberState:
    """Recover the member at `address` from its log, or found it if there is none. `local` is the
    time on the member's clock. Raises `ConfigError`, `LogLost`, `SnapshotCorrupted`, `NewerFormat`,
    `UnreadableSnapshot`, `StoreBroken` and the errors of the state machine.
    """
    log = store.log(group)
    if log.recovered is None and log.state.snapshot is not None:
        # The log has grown since the store was opened, and is read only when a store is opened.
        raise ConfigError(
            f"this host has already run the member {node} of {group}: close it and open a new host"
        )
    recovered = log.recovered
    if recovered is None or _has_other_founders(log, recovered, first):
        await store.begin()
        recovered = await _found_group(log, first, rng, recovered)
    else:
        check_log(log, node)
    applier = Applier(machine, recovered.snapshot.configuration)
    await restore(applier, log.snapshots, recovered.snapshot, lambda: True)
    # The store is repaired only now, so that a directory stays unchanged if the state machine
    # rejects its snapshot.
    await store.begin()
    if was_forced(recovered, node):
        # Only the clock can distinguish two recoveries from the same backup.
        floor = time.time_ns() // 1_000
        recovered = await finish_recovery(log, recovered, applier, machine, floor)
    if has_moved(recovered, node, address):
        recovered = await make_alone(log, recovered, node, address)
    if recovered.commit and recovered.entries and recovered.entries[0].index == 1:
        applier.origin = origin_of(recovered.entries[0])  # entry 1 is about to be applied again
    core = Raft(node, recovered, settings.core, rng)
    return MemberState(
        group=group,
        node=node,
        settings=settings,
        core=core,
        applier=applier,
        log=log,
        clock=GroupClock(applier.now, local),
        configuration=core.status().configuration,
    )


def check_directory(store: LogStore, group: str, node: str) -> None:
    """Check that a single member's directory belongs to its group. Raises `GroupMismatch`."""
    if store.groups and group not in store.groups:
        names = ", ".join(store.groups)
        raise GroupMismatch(group, node, f"its data directory belongs to another group: {names}")


def _has_other_founders(log: GroupLog, recovered: Recovered, first: Configuration) -> bool:
    """True for a founder with an empty log that is started with other `members` than before, most
    often because a mistake was corrected. A member that was started to join keeps its role.
    """
    before = recovered.snapshot
    if before.index or recovered.entries or not before.configuration.voters:
        return False
    if before.configuration != first:
        return True
    # An earlier start with other members may have been interrupted when only the new group id was
    # durable.
    addresses = dict(first.addresses)
    return len(addresses) > 1 and log.group_id != founders_id(log.name, addresses)


async def _found_group(
    log: GroupLog, first: Configuration, rng: random.Random, before: Recovered | None
) -> Recovered:
    """Write and return the first state of a founder, or of a member that joins."""
    # A member that joins resets the id, too: an earlier start may have been interrupted when only a
    # founder's id was durable.
    group_id = founding_id(log.name, dict(first.addresses), rng) if first.voters else 0
    log.found(group_id, rng.getrandbits(62) + 1)
    meta = SnapshotMeta(0, 0, first)
    # The member may have voted in earlier terms. In a new term it cannot vote twice, should it
    # return to the group of those votes.
    term = before.term + 1 if before is not None and before.term else 0
    log.append(Record(0, term, None, 0, snapshot=meta))
    await log.sync()
    return Recovered(term, None, 0, meta, 0, 0)

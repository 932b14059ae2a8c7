"""Makes a member the only member of its group, with a log entry written before the start.

The entry has a new term, in which no other member can have led, and commits the entries before it.
For the core it is an ordinary entry.

After `force_new_group` the log may lack commands, so the state machine has to skip the numbers that
they may have used. It does so at the next start, and a snapshot replaces the log. No other member
ever applies that step, so members of any version come to the same state.
"""

from __future__ import annotations

from dataclasses import replace

from holon_actors.distributed.consensus.apply.applier import Applier
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import Record, Recovered
from holon_actors.distributed.consensus.core.entries import Entry, EntryKind
from holon_actors.distributed.consensus.member.snapshotting import Slices
from holon_actors.distributed.consensus.state_machine import StateMachine
from holon_actors.distributed.consensus.storage import GroupLog

__all__ = ["configuration_of", "finish_recovery", "has_moved", "make_alone", "was_forced"]

_CONFIGURATION = int(EntryKind.CONFIGURATION)  # faster to compare than the member of an enum


def configuration_of(recovered: Recovered) -> Configuration:
    """Return the configuration in force at the end of a log."""
    for _, _, kind, data in reversed(recovered.entries):  # often all of a long log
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
    """True if the member has not run since `force_new_group`. Only then is a configuration the one
    entry of a term in which it has its own vote: an elected leader starts with an empty entry.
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
    index, term = applier.index, applier.term
    writer = log.snapshots.create(index, term)
    try:
        for part in applier.parts():
            await writer.write(part() if callable(part) else part)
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
    """Append a configuration with `node` as the only member. Raises `StoreBroken`."""
    vote = node if forced else None  # see `was_forced`
    term = recovered.term + 1
    index = recovered.compacted_index + len(recovered.entries) + 1
    configuration = Configuration(voters=(node,), addresses=((node, address),))
    entry = Entry(index, term, EntryKind.CONFIGURATION, configuration.encode())
    log.append(Record(0, term, vote, recovered.commit, entries=(entry,)))
    await log.sync()
    return replace(recovered, term=term, vote=vote, entries=(*recovered.entries, entry))

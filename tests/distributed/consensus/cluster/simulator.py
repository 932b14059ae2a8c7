"""Simulates a whole group in one loop: cores, disks and the network, in virtual time.

There is no event loop and no thread, only an agenda, and all chance comes from the streams of one
seed. The simulator is the shell of every core: it carries out the effects of a step, and reports
the results to the core. Faults, clients and checks are in `nemesis`, `clients` and `oracle`.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Collection
from functools import partial
from heapq import heappush
from typing import Any, get_args

from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import NOTHING, Effects, Record
from holon_actors.distributed.consensus.core.entries import Entry, EntryKind
from holon_actors.distributed.consensus.core.inputs import (
    EntriesApplied,
    Read,
    RecordsStored,
    Tick,
)
from holon_actors.distributed.consensus.core.messages import Message
from holon_actors.distributed.consensus.core.roles import LEADER
from holon_actors.distributed.consensus.member.tick_counter import TickCounter
from tests.distributed.consensus.cluster.agenda import Act, Agenda
from tests.distributed.consensus.cluster.clients import Clients
from tests.distributed.consensus.cluster.delays import BITS, delays
from tests.distributed.consensus.cluster.history import History
from tests.distributed.consensus.cluster.image import configuration_of
from tests.distributed.consensus.cluster.network import Network
from tests.distributed.consensus.cluster.node import Node
from tests.distributed.consensus.cluster.oracle import Oracle
from tests.distributed.consensus.cluster.plan import TICK, Plan
from tests.distributed.consensus.cluster.rejoining import accepts
from tests.distributed.consensus.cluster.snapshot_shell import SnapshotShell
from tests.distributed.consensus.cluster.trace import Trace

__all__ = ["NAMES", "Simulator"]

NAMES = "abcdefghij"
MESSAGES = get_args(Message)
_TICK = Tick()
_CONFIGURATION = EntryKind.CONFIGURATION


class Simulator:
    """A run. `streams(name)` returns the random source for a purpose."""

    def __init__(
        self,
        plan: Plan,
        streams: Callable[[str], random.Random],
        make_core: Callable[..., Any],
        trace: Trace | None = None,
    ) -> None:
        self.plan = plan
        self.steps = 0
        self.trace = trace
        self.agenda = Agenda()
        # What is put on the agenda again and again, bound once.
        self._on_tick, self._on_synced, self._on_apply = self._tick, self._synced, self._apply
        self._make_core = make_core
        disk = streams("disk")
        self._disk_random = disk.random
        self._disk_bits = disk.getrandbits
        self._audit_at = plan.audit_every
        self._lateness = streams("lateness").random if plan.lateness else None
        self.snapshots = SnapshotShell(self, disk)
        self._take_times(plan.sync_mean, plan.apply_mean, plan.restore_mean)
        names = NAMES[: plan.members + plan.spares]
        first = names[: plan.members]
        self.genesis = Configuration(tuple(first), addresses=tuple((n, f"x:{n}") for n in first))
        self.nodes = {
            name: Node(
                name,
                plan.periods[place],
                self.genesis if name in first else Configuration(),
                streams("core" if plan.equal_timeouts else f"core {name}"),
            )
            for place, name in enumerate(names)
        }
        self.alive: list[Node] = []
        self.leaders: list[Node] = []  # who takes itself for one
        self.history = History()
        self.oracle = Oracle(self.nodes, self.history)
        self.oracle.configurations.append(self.genesis)
        deliver = self._deliver if plan.rejoins_empty else self.tell
        self.network = Network(plan, streams("network"), self.agenda, self.nodes, deliver)
        self.clients = Clients(self, streams("clients"))
        for name in first:
            self.start(self.nodes[name])

    def _take_times(self, sync_mean: int, apply_mean: int, restore_mean: int) -> None:
        """Set the delays of the disks and state machines from now on."""
        self._sync_times = delays(1, sync_mean)
        self.snapshots.take_times(sync_mean, restore_mean)
        self._apply_times = delays(1, apply_mean)
        self._applies_at_once = not apply_mean

    def calm(self) -> None:
        """Lose, duplicate and delay no more messages."""
        hurry = TICK // 20
        self.network.calm(hurry, hurry)
        plan = self.plan
        self._take_times(
            *(min(mean, hurry) for mean in (plan.sync_mean, plan.apply_mean, plan.restore_mean))
        )

    def lose_in_flight(self, senders: Collection[str], end: int) -> None:
        """Lose messages in flight: those of some senders, and those that would arrive after `end`.
        On ordered links the latter would hold up all later messages.
        """

        def is_lost(time: int, what: Any) -> bool:
            return isinstance(what, MESSAGES) and (what.sender in senders or time > end)

        self.agenda.cancel(is_lost)
        self.network.forget(end)
        for node in self.nodes.values():
            node.backlog = [item for item in node.backlog if not is_lost(end, item[1])]

    # Lives

    def start(self, node: Node) -> None:
        """Start a member with the state on its disk. The commit index there is only a hint."""
        node.begin()
        snapshot = node.durable.snapshot
        hint = node.durable.commit if self._disk_random() < 0.7 else 0
        recovered = node.durable.recovered(max(hint, snapshot.index))
        node.core = self._make_core(node.name, recovered, self.plan.settings, node.rng)
        if self._lateness is not None:
            node.ticks = TickCounter(1.0, self.agenda.now / node.period)
        node.step = node.core.step if self.trace is None else partial(self._traced, node)
        node.runs = True
        self._count_members()
        self.agenda.at(int(self._disk_random() * node.period), self._tick, node, node.life)
        if self.trace is not None:
            self.trace.note(self.agenda.now, node.name, f"starts with {recovered}")

    def crash(self, node: Node) -> None:
        """Stop a member at once. A part of its unsynced records may survive."""
        if node.alive:
            keep = int(self._disk_random() * (len(node.pending) + 1))
            if self.trace is not None:
                self.trace.note(
                    self.agenda.now,
                    node.name,
                    f"crashes, {keep} of {len(node.pending)} records kept",
                )
            node.end(keep)
            self._count_members()

    def _count_members(self) -> None:
        self.alive = [node for node in self.nodes.values() if node.core is not None]
        self.leaders = [node for node in self.alive if node.leader == node.name]

    def restart(self, node: Node, _: object = None) -> None:
        """Start a member that is down."""
        if not node.alive:
            self.start(node)

    def pause(self, node: Node) -> None:
        """Suspend a member. Its events wait."""
        node.paused, node.runs = True, False

    def resume(self, node: Node, catch_up: bool) -> None:
        """Continue a member. With `catch_up`, the missed ticks come before all other events, as
        shells must ensure with lease reads.
        """
        if not node.paused:
            return
        node.paused, node.runs = False, True
        missed, node.missed = node.missed, 0
        for _ in range(missed if catch_up and node.ticks is None else 0):
            self.tell(node, _TICK)
        backlog, node.backlog = node.backlog, []
        for act, what in backlog:
            act(node, what)
        if missed:
            self._late_timer(node, node.life)

    def end(self) -> None:
        """Drop all references, so that the garbage collector has nothing to do."""
        vars(self).clear()

    # What a core is told

    def tell(self, node: Node, event: Any) -> None:
        """Pass an event to a member: now, or when it continues; not at all if it is down."""
        if not node.runs:
            self._keep(node, event)
            return
        self.steps += 1
        step = node.step  # found faster than as a method, of which there is none
        effects = step(event)
        if effects is not NOTHING:
            self._carry_out(node, effects)
        if self.steps >= self._audit_at:
            self._audit_at = self.steps + self.plan.audit_every
            node.core.check_invariants()

    def _deliver(self, node: Node, message: Any) -> None:
        if accepts(node, message, self.nodes[message.sender]):
            self.tell(node, message)

    def _keep(self, node: Node, event: Any) -> None:
        if node.paused and event is _TICK:
            node.missed += 1
        elif node.paused:
            node.backlog.append((self.tell, event))

    def _traced(self, node: Node, event: Any) -> Effects:
        assert self.trace is not None
        effects: Effects = node.core.step(event)
        self.trace.step(self.agenda.now, node.name, event, effects)
        return effects

    def _tick(self, node: Node, life: int) -> None:
        if life != node.life:
            return
        agenda = self.agenda
        time = agenda.now + node.period
        heappush(agenda.heap, (time, next(agenda.numbers), self._on_tick, node, life))
        if self._lateness is None:
            self.tell(node, _TICK)
            return
        delay = int(self._lateness() * self.plan.lateness * node.period)
        agenda.at(delay, self._late_timer, node, life)

    # Late timers: the ticks are counted by the same code as in members

    def _late_timer(self, node: Node, life: int) -> None:
        if life != node.life or node.ticks is None:
            return
        if node.paused:
            node.missed += 1
            return
        every = self.plan.settings.lease_reads and node.leader == node.name
        self._count_ticks(node, node.ticks.at_timer(self.agenda.now / node.period, every))

    def _count_ticks(self, node: Node, count: int) -> None:
        for _ in range(min(count, 2 * self.plan.settings.election_ticks)):
            self.tell(node, _TICK)
            if node.leader != node.name:
                return

    def read(self, node: Node, event: Read) -> None:
        """Pass a read to a member, after the ticks that a read by lease needs."""
        if node.paused:
            node.backlog.append((self.read, event))
            return
        if event.lease and node.ticks is not None and node.leader == node.name:
            self._count_ticks(node, node.ticks.before_read(self.agenda.now / node.period))
        self.tell(node, event)

    # What a core asks for

    def _carry_out(self, node: Node, effects: Effects) -> None:
        if effects.leadership is not None:
            self._lead(node, effects)
        if effects.record is not None:
            self._write(node, effects.record)
        if effects.configuration is not None:
            self.oracle.counts(node, effects.configuration)
        if effects.restore is not None:
            self.snapshots.restore(node, effects.restore)
        if effects.messages:
            self.oracle.sends(node, effects.messages)
            self.network.send(effects.messages)
        if effects.chunks:
            self.snapshots.send(node, effects.chunks)
        if effects.to_store is not None:
            self.snapshots.store(node, effects.to_store)
        if effects.replies:
            self.clients.answered(node, effects.replies)
        if effects.rejected:
            self.oracle.refuses(node, effects.rejected[0])
        if effects.committed:
            self._commit(node, effects.committed)

    def _lead(self, node: Node, effects: Effects) -> None:
        leadership = effects.leadership
        assert leadership is not None
        if leadership.role is LEADER and node.role is not LEADER:
            self.oracle.elected(node, leadership.term)
        node.role = leadership.role
        node.leader = leadership.leader
        if (node.leader == node.name) != (node in self.leaders):
            self._count_members()

    def _write(self, node: Node, record: Record) -> None:
        self.oracle.writes(node, record)
        node.logical.put(record)
        node.term = record.term
        if self.oracle.wrote(node, record):
            node.configured_at, node.configuration = node.logical.configurations()[-1]
        node.pending.append(record)
        if not node.syncing:
            self._sync(node)

    def hangs(self, node: Node, act: Act, what: Any) -> bool:
        """Return True if the disk of a member hangs. `act` is then called a tick later."""
        if self.agenda.now >= node.hangs_until:
            return False
        self.agenda.at(TICK, act, node, what)
        return True

    def _sync(self, node: Node) -> None:
        node.syncing = True
        bits = self._disk_bits
        delay = self._sync_times[bits(BITS)]
        if self.agenda.now < node.slow_until:
            delay *= 20
        self.agenda.at(delay, self._on_synced, node, (node.life, len(node.pending)))

    def _synced(self, node: Node, what: tuple[int, int]) -> None:
        life, count = what
        if life != node.life or self.hangs(node, self._on_synced, what):
            return
        records, node.pending = node.pending[:count], node.pending[count:]
        snapshot = node.durable.snapshot
        self.oracle.stored(node, records)
        if node.durable.snapshot is not snapshot:
            oldest = node.durable.snapshot.index
            for meta in [meta for meta in node.files if meta.index < oldest]:
                del node.files[meta]
        node.syncing = False
        if node.pending:
            self._sync(node)
        self.tell(node, RecordsStored(records[-1].number))

    # The state machine

    def _commit(self, node: Node, entries: tuple[Entry, ...]) -> None:
        self.oracle.committed(node, entries, node.emitted + 1)
        node.emitted = entries[-1].index
        now = self.agenda.now
        if self._applies_at_once and node.apply_at <= now:
            self._apply(node, (node.life, entries))
            return
        delay = self._apply_times[self._disk_bits(BITS)]
        node.apply_at = max(node.apply_at + 1, now + delay)
        self.agenda.at(node.apply_at - now, self._on_apply, node, (node.life, entries))

    def _apply(self, node: Node, what: tuple[int, tuple[Entry, ...]]) -> None:
        life, entries = what
        if life != node.life:
            return
        if node.paused:
            node.backlog.append((self._on_apply, what))
            return
        for entry in entries:
            index, term, kind, data = entry
            if index <= node.applied:
                continue  # a snapshot was faster
            node.applied, node.applied_term = index, term
            if kind == _CONFIGURATION:
                node.settled = configuration_of(data)
            if index in node.placed:
                self.clients.decided(node, entry)
        if node.reading:
            self.clients.serve(node)
        self.snapshots.maybe_take(node)
        self.tell(node, EntriesApplied(node.applied))

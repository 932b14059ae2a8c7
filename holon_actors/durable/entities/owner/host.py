"""Hosts entities in an engine: activates them, takes asks for them, and passivates them.

To activate an entity, a host reads its rows and then writes itself into the entity's row, the
*head*, as the owner. That write is conditional, so only one of several hosts succeeds.

An *activation* is one period in which a host has an entity in memory, and to *passivate* the entity
is to end that period. A host passivates an entity that is idle, that exceeds `max_active`, or that
belongs on another host (a *handover*). A *drain* passivates all entities before the engine stops.
An activation is *lost* if it ends without having released its entity, for example because another
host has taken the entity over.

A *turn* is an entity's handling of one message, which is committed as a whole or not at all. A
*lease* is the row that an engine keeps renewing to show that it is alive, and what it hosts.
"""

from __future__ import annotations

import asyncio
import logging
import math
import re
from collections import Counter, OrderedDict, deque
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any

from holon_actors.actors import Actor, ActorRef, ActorSystem, OneForOne
from holon_actors.actors.kernel.component import Component
from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.durable.claiming import CrashedCode, Fleet, OwnLease
from holon_actors.durable.connection import (
    POLL_S,
    BackgroundTasks,
    Idle,
    PeriodicTask,
    SharedReads,
    StoreConnection,
)
from holon_actors.durable.entities import placement
from holon_actors.durable.entities.entity import Entity
from holon_actors.durable.entities.histories import delete_expired
from holon_actors.durable.entities.messages import (
    MOVED,
    Activate,
    AskEntity,
    Escaped,
    Reply,
    failed,
    message_classes_digest,
)
from holon_actors.durable.entities.owner.activation import Activation, EntityActor, count_activation
from holon_actors.durable.entities.owner.polling import EntityPoller
from holon_actors.durable.entities.owner.turns import AfterTurn
from holon_actors.durable.entities.owner.write_buffer import WriteBuffer
from holon_actors.durable.entities.placement import Hosts, Wanted
from holon_actors.durable.entities.refs import EntityEngine
from holon_actors.durable.entities.state.codec import EntityType, Loaded
from holon_actors.durable.errors import StateUnreadable
from holon_actors.durable.host import TimeSlice
from holon_actors.durable.rows import EntityHead, Lease, Name, Reminder, keys, topics, unpack
from holon_actors.errors import ConfigError
from holon_actors.runtime.workload import CommonResources
from holon_actors.storage.store import ABSENT
from holon_actors.util.loops.asyncio_private import quiet_shield

# The interval, or *tick*, at which entities are examined for passivation.
_TICK_S = 0.21
# The handovers in one tick, which makes at most 50 in any second.
_HANDOVERS_PER_TICK = 10
# The activations that are examined in one tick.
_EXAMINED_PER_TICK = 1_000
_UNREADABLE_REMEMBERED = 10_000
# The rounds of a drain in which `stopped` hooks may activate entities again.
_DRAIN_ROUNDS = 8
# The time that `stopped` hooks still get after the timeout of a drain.
_LAST_HOOKS_S = 1.0
# The time in which a caller who has had an entity activated is expected to send its ask.
_FIRST_ASK_S = 1.0

_log = logging.getLogger("holon_actors.durable")


def types_of(classes: Iterable[type[Entity[Any]]]) -> dict[str, EntityType]:
    """Return entity classes by their names. Raises `ConfigError`."""
    types: dict[str, EntityType] = {}
    listed: Iterable[Any] = [classes] if isinstance(classes, type) else classes
    for cls in listed:
        kind = EntityType(cls)
        if types.setdefault(kind.name, kind).cls is not cls:
            raise ConfigError(
                f"two entity classes have the name {kind.name!r}: give one of them another name="
            )
    return types


class EntityGateway(Actor):
    """Takes the asks of other processes. Its children are the activations."""

    def __init__(self, host: EntityHost) -> None:
        self._host = host
        host.gateway = self

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Activate an entity, or pass an ask to its activation."""
        if isinstance(message, Escaped):
            with suppress(UnicodeError):
                message = message.original()
        if not isinstance(message, AskEntity | Activate):
            self.unhandled(message)
            return
        reply = self.defer_reply()
        self._host.take(message).add_done_callback(lambda done: _respond(reply, done))


def _respond(reply: DeferredReply, done: asyncio.Future[Reply]) -> None:
    if not reply._used:
        reply.send(MOVED if done.cancelled() else done.result())


class EntityHost:
    """The activations of one engine."""

    gateway: EntityGateway
    system: ActorSystem

    def __init__(
        self,
        owner: EntityEngine,
        types: dict[str, EntityType],
        max_active: int,
        *,
        connection: StoreConnection,
        tasks: BackgroundTasks,
        time_slice: TimeSlice,
        lease: OwnLease,
        fleet: Fleet,
        crashed_code: CrashedCode,
        resources: CommonResources,
        name_of_flow: Callable[[object], str | None],
        create_job: Callable[..., Awaitable[bool]],
    ) -> None:
        self.owner = owner
        self.tasks = tasks
        self.time_slice = time_slice
        self.lease = lease
        self.fleet = fleet
        self.crashed_code = crashed_code
        # Equal for hosts that can decode the same messages.
        self.code = message_classes_digest()
        self.create_job = create_job
        self.common_resources = resources
        self._resources = resources.instances
        self.types = types
        self.id = fleet.engine_id
        self.connection = connection
        self.context = tasks.context
        self.retention_s = owner._retention_s
        self.name_of_flow = name_of_flow
        self.reads = SharedReads(connection, tasks.spawn)
        # By type, and then by key. The entity that was used last is at the end.
        self.active: dict[str, OrderedDict[str, Activation]] = {n: OrderedDict() for n in types}
        # The entities whose state could not be loaded, with the version that their row had then.
        self.unreadable: dict[Name, int] = {}
        # The number of turns, by entity type and outcome.
        self.counts: Counter[tuple[str, str]] = Counter()
        self.dead_letters: Counter[str] = Counter()  # by entity type
        self.asking: Counter[Name] = Counter()  # the asks in flight, by the entity that waits
        self.is_draining = False
        self.on_turn: Callable[[Name, type], None] | None = None
        self.after_turn: AfterTurn | None = None
        self.poller = EntityPoller(self)
        # How often the drain has passivated all entities. A `stopped` hook that asks an entity
        # activates it again, which takes another round.
        self._drain_rounds = 0
        # The local time after which a drain starts no further turn; see `is_leaving`.
        self._last_start_at = math.inf
        # True if entities are dropped as in a crash, without calls of their `stopped` hooks.
        self._is_aborted = False
        # The tasks that call the `stopped` hooks of lost activations.
        self._lost: dict[Name, asyncio.Task[None]] = {}
        retention = partial(delete_expired, connection, self.retention_s, self._is_newest)
        self._polling = PeriodicTask("entities", self.poller.poll, topics.ENTITIES)
        self.periodic_tasks = [
            self._polling,
            PeriodicTask("passivation", self._passivate_some),
            PeriodicTask("entity-ids", retention),
        ]
        self._max_active = max_active
        # The entities that are being activated, each with the futures of the callers that wait.
        self._activating: dict[Name, list[asyncio.Future[Reply]]] = {}
        self._closing = 0  # the passivations that `_passivate` has started and that still run
        self._address: str | None = None
        self._hosts = Hosts(())
        # The peers from which `_hosts` was computed.
        self._hosts_of = fleet.peers
        # The other hosts as `_rebalance` saw them last.
        self._balanced_for: object = None
        # The activations that `_rebalance` still has to consider for a handover.
        self._to_examine: deque[Activation] = deque()
        self._actor_count = 0  # makes the names of the actors unique
        self._soon: list[Callable[[], None]] = []  # see `call_soon`

    async def start(self, system: ActorSystem) -> None:
        """Open the resources of the entities, and announce the hosted types in the lease."""
        self.system = system
        # Only the event loop of a simulation has these functions. See `TurnHost`.
        self.on_message = getattr(self.connection.loop, "holon_on_entity_message", None)
        self.on_failure = getattr(self.connection.loop, "holon_on_entity_failure", None)
        for kind in self.types.values():
            for hook in kind.needs:
                await self.resources_of(kind, hook)
        strategy = OneForOne(max_restarts=1_000, window=1.0)
        name = f"entities-{self.id}"
        ref = self.context.run(
            Component, system, EntityGateway, self, name=name, supervision=strategy
        ).ref
        self._ref = ref
        if system.endpoint is not None:
            self._address = str(ref.address).partition("#")[0]
        self._announce()

    def _announce(self) -> None:
        versions = {name: kind.version for name, kind in self.types.items()}
        capability = placement.capability(
            self._address, versions, self.code, is_draining=self.is_draining
        )
        self.lease.capabilities[placement.ENTITY_HOSTING] = capability

    @property
    def hosts(self) -> Hosts:
        """All entity hosts, as of the last poll."""
        peers = self.fleet.peers
        if peers is not self._hosts_of:
            self._hosts = Hosts(peers.leases)
            self._hosts_of = peers
        return self._hosts

    @property
    def active_count(self) -> int:
        """The number of entities in memory."""
        return sum(map(len, self.active.values()))

    @property
    def is_busy(self) -> bool:
        """True while an entity is being activated or released, or something waits for one."""
        if self._activating or self._lost:
            return True
        return any(
            activation.is_busy or activation.is_closing for activation in self._activations()
        )

    def _activations(self) -> list[Activation]:
        return [activation for of_type in self.active.values() for activation in of_type.values()]

    # --- for activations ---

    async def resources_of(self, kind: EntityType, hook: str) -> dict[str, Any]:
        """Return the resources of a hook, by parameter."""
        resources = self._resources
        needed = kind.needs[hook].items()
        return {name: await resources.get_async(resource, kind.name) for name, resource in needed}

    def open_resources(self, kind: EntityType) -> dict[str, Any]:
        """Return the resources of `receive`, which are open."""
        resources = self._resources
        return {
            name: resources.get(resource, kind.name)
            for name, resource in kind.needs["receive"].items()
        }

    def _is_newest(self) -> bool:
        return next(reversed(self.hosts.by_engine), self.id) == self.id

    async def read_hosts(self) -> Hosts:
        """Return the entity hosts that are running now."""
        snapshot = await self.reads.read(keys.under(keys.LEASES))
        leases = (Lease.of(row.value) for row in snapshot.rows[0])
        return Hosts(lease for lease in leases if lease.until > snapshot.now)

    def is_asking(self, name: Name) -> bool:
        """Return whether an entity waits for the reply of another one."""
        return name in self.asking

    def stop_lost(self, activation: Activation) -> None:
        """Call the `stopped` of an activation that has been dropped, once its turn has ended."""

        async def stop() -> None:
            assert activation.actor is not None
            try:
                await activation.actor.wait_stopped()
                await activation.turns.stop()
            finally:
                self._lost.pop(activation.name, None)

        if not self._is_aborted:
            self._lost[activation.name] = self.tasks.spawn(stop())

    def touch(self, activation: Activation) -> float:
        """Note that an entity is used now, and return the local time."""
        entity_type, key = activation.name
        of_type = self.active[entity_type]
        if key in of_type:
            of_type.move_to_end(key)
        return self.connection.local_time()

    def call_soon(self, callback: Callable[[], None]) -> None:
        """Call back in the next iteration of the event loop. All activations share one callback of
        the loop.
        """
        if not self._soon:
            self.connection.loop.call_soon(self._call_all, context=self.context)
        self._soon.append(callback)

    def _call_all(self) -> None:
        callbacks, self._soon = self._soon, []
        for callback in callbacks:
            callback()

    def note_write(self, buffer: WriteBuffer) -> None:
        """Act at once on the messages, jobs and reminders of a write."""
        if buffer.has_work_for_hosts:
            buffer.has_work_for_hosts = buffer.is_changed
            self.poll_soon()
        elif buffer.head.wake_at is not None:
            self.poller.note_due(buffer.head.wake_at)

    def poll_soon(self) -> None:
        """Poll for stored messages without waiting for the next poll."""
        self.poller.paused_until = 0.0
        self._polling.trigger()

    def forget(self, activation: Activation) -> None:
        """Remove an activation that is closed."""
        of_type = self.active[activation.name.type]
        if of_type.get(activation.name.key) is activation:
            del of_type[activation.name.key]

    # --- for callers ---

    def find(self, name: Name) -> Activation | None:
        """Return the activation of an entity, if it is here."""
        of_type = self.active.get(name.type)
        return None if of_type is None else of_type.get(name.key)

    def take(
        self, request: Activate | AskEntity, *, is_for_turn: bool = False
    ) -> asyncio.Future[Reply]:
        """Activate an entity, or pass an ask to the activation that it addresses."""
        name = Name(request.type, request.key)
        if isinstance(request, Activate):
            return self.activate(name, is_for_turn=is_for_turn)
        activation = self.find(name)
        if activation is not None and activation.number == request.activation:
            return activation.asks.add(request)
        future: asyncio.Future[Reply] = self.connection.loop.create_future()
        future.set_result(MOVED)
        return future

    def activate(self, name: Name, *, is_for_turn: bool = False) -> asyncio.Future[Reply]:
        """Own an entity, unless another entity host does. A host that drains activates only for one
        of its turns in flight (`is_for_turn`), which could not finish otherwise.
        """
        future: asyncio.Future[Reply] = self.connection.loop.create_future()
        if name not in self._activating:
            self._activating[name] = []
            self.tasks.spawn(self._activate_for_all(name, is_for_turn))
        self._activating[name].append(future)
        return future

    async def _activate_for_all(self, name: Name, is_for_turn: bool) -> None:
        """Activate an entity, and give the reply to all callers that wait for that."""
        reply = MOVED
        try:
            reply = await self._activate(name, is_for_turn)
        except Exception as error:  # noqa: BLE001
            reply = failed(error)
        finally:
            for future in self._activating.pop(name):
                if not future.done() and not self.connection.loop.is_closed():
                    future.set_result(reply)

    async def _activate(self, name: Name, is_for_turn: bool) -> Reply:
        """Load an entity and become its owner. Returns "moved" if this host may not own it."""
        existing = self.find(name)
        if existing is not None:
            if not existing.is_closing:
                return Reply("ok", activation=existing.number)
            await quiet_shield(existing.closed)
        stopping = self._lost.get(name)
        if stopping is not None:
            await asyncio.wait([stopping])
        kind = self.types.get(name.type)
        is_refused = self.is_draining and not is_for_turn
        if kind is None or is_refused or not self.lease.is_held:
            return MOVED

        rows = map(keys.only, (name.head, name.large_state, name.last_deleted_event))
        ranges = (*rows, keys.under(name.reminders), keys.under(name.inbox, 1))
        snapshot = await self.reads.read(*ranges)
        heads, large, deleted_events, reminders, inbox = snapshot.rows
        head = EntityHead.of(heads[0].value) if heads else EntityHead(*name)
        if not await self._may_own(kind, head):
            return MOVED

        await self.time_slice.wait()
        row_version = heads[0].stamp if heads else ABSENT
        state = large[0].value if large else head.state
        loaded = self._load(kind, head, row_version, state)
        last_deleted_event = unpack(deleted_events[0].value)[0] if deleted_events else 0
        buffer = WriteBuffer(
            head,
            row_version,
            (Reminder.of(row.value) for row in reminders),
            self.connection.new_row_version,
            last_deleted_event,
        )

        is_due = head.wake_at is not None and head.wake_at <= snapshot.now
        has_work = bool(inbox) or is_due
        count_activation(head, has_work=has_work, has_lost_owner=head.owner not in (None, self.id))
        buffer.own(self.id)
        activation = Activation(self, kind, buffer, loaded, state)
        if not await self._claim(buffer):
            return MOVED
        self._add(activation, has_work=has_work)
        return Reply("ok", activation=activation.number)

    async def _may_own(self, kind: EntityType, head: EntityHead) -> bool:
        """Return whether this host has the code for an entity, and no other owner has a lease."""
        # Newer code has upgraded the state since the caller chose this host.
        if head.version > kind.version:
            return False
        # The last owner could not handle a message. Leave the entity to a host that has the code
        # for it, if there is one.
        if head.wanted is not None:
            able = (await self.read_hosts()).able(head)
            fitting = [host.engine for host in filter(Wanted.of(head).accepts(head.type), able)]
            if fitting and self.id not in fitting:
                return False
        if head.owner is None or head.owner == self.id:
            return True
        snapshot = await self.reads.read(keys.only(keys.lease(head.owner)))
        owner_has_lease = bool(snapshot.rows[0])
        return not owner_has_lease

    async def _claim(self, buffer: WriteBuffer) -> bool:
        """Write this host into the entity's row as its owner. Returns whether that has succeeded.

        A new row is written a second time if a commit failed while it was created, because a copy
        of the first write may still be on its way to the store. That copy only requires the row to
        be absent, and the row of an entity without state is deleted on release. So the copy could
        create the row again, with the same row version, and a stale write of this activation that
        expects this version would pass. The second write gives the row a version that it can never
        have again.
        """
        connection = self.connection
        is_new = buffer.row_version == ABSENT
        while True:
            failed_commits = connection.failed_commits
            is_owner = await connection.write(buffer.write())
            has_created_row = is_owner and is_new
            if not has_created_row or connection.failed_commits == failed_commits:
                return is_owner

    def _load(self, kind: EntityType, head: EntityHead, row_version: int, data: bytes) -> Loaded:
        """Return the state of an entity. An unreadable one is logged once for each row version."""
        name = Name(head.type, head.key)
        try:
            return kind.load(name, data, head.version) if head.version else kind.new_state()
        except StateUnreadable as error:
            if self.unreadable.get(name) != row_version:
                # The error's message has all details, so no traceback is logged.
                _log.error("%s", error)
            self.unreadable[name] = row_version
            if len(self.unreadable) > _UNREADABLE_REMEMBERED:
                del self.unreadable[next(iter(self.unreadable))]
            raise

    def _add(self, activation: Activation, *, has_work: bool) -> None:
        """Start the actor of a new activation, and passivate others if there are too many."""
        entity_type, key = activation.name
        self._actor_count += 1
        label = re.sub(r"[^A-Za-z0-9_-]", "_", f"{entity_type[:40]}-{key[:40]}").lstrip("_-")
        name = f"{label or 'entity'}-{self._actor_count}"
        activation.actor = self.gateway.spawn(EntityActor, activation, name=name)
        self.active[entity_type][key] = activation
        if has_work:
            activation.check_backlog_first()
        self._passivate_excess()

    # --- passivation ---

    def _passivate(self, activation: Activation) -> None:
        def closed(_: object) -> None:
            self._closing -= 1

        if not activation.is_closing:
            self._closing += 1
            activation.closed.add_done_callback(closed, context=self.context)
            activation.passivate()
            # Move the entity to the end of `active`, so that the search for the next idle entity
            # does not start with it.
            self.touch(activation)

    def _passivate_excess(self) -> None:
        """Passivate the entities that were idle longest. One whose first ask is still in flight
        stays, or else callers could displace each other's entities for ever.
        """
        new_since = self.connection.local_time() - _FIRST_ASK_S
        for _ in range(self.active_count - self._closing - self._max_active):
            oldest_of_types = (
                next((entity for entity in of_type.values() if not entity.is_closing), None)
                for of_type in self.active.values()
            )
            candidates = filter(None, oldest_of_types)
            oldest = min(candidates, key=lambda entity: entity.used_at, default=None)
            if oldest is None:
                return
            if not oldest.is_used and oldest.used_at > new_since:
                return
            self._passivate(oldest)

    async def _passivate_some(self) -> Idle:
        """Passivate idle entities, and hand over those that belong on another entity host."""
        now = self.connection.local_time()
        for entity_type, of_type in self.active.items():
            idle_since = now - self.types[entity_type].idle_timeout_s
            for _ in range(min(len(of_type), _EXAMINED_PER_TICK)):
                oldest = next(iter(of_type.values()))
                if oldest.used_at > idle_since:
                    break
                oldest.used_at = self.touch(oldest)
                if not oldest.is_busy:
                    self._passivate(oldest)
        self._passivate_excess()
        self._rebalance()

        idle_deadlines = [
            next(iter(of_type.values())).used_at + self.types[entity_type].idle_timeout_s
            for entity_type, of_type in self.active.items()
            if of_type
        ]
        if self._to_examine or self.active_count > self._max_active:
            return Idle(_TICK_S, 0.0)
        return Idle(_TICK_S, min(idle_deadlines, default=math.inf) - now)

    def _rebalance(self) -> None:
        """Hand over some of the entities that another host is preferred for."""
        hosts = self.hosts
        # The time of a lease is left out, as it changes with each renewal.
        peers = [
            (host.engine, host.address, host.versions, host.is_draining)
            for host in hosts.by_engine.values()
            if host.engine != self.id
        ]
        if peers != self._balanced_for:
            self._balanced_for = peers
            self._to_examine = deque(self._activations() if peers else ())
        handed_over = 0
        for _ in range(min(len(self._to_examine), _EXAMINED_PER_TICK)):
            activation = self._to_examine.popleft()
            ranked = hosts.ranked(activation.buffer.head)
            if ranked and ranked[0].engine != self.id and ranked[0].address is not None:
                handed_over += not activation.is_closing
                self._passivate(activation)
            if handed_over == _HANDOVERS_PER_TICK:
                return

    # --- shutdown ---

    @property
    def has_successors(self) -> bool:
        """True if other entity hosts can take all types of this one."""
        peers = [
            host
            for host in self.hosts.by_engine.values()
            if host.engine != self.id and host.address
        ]
        hosted_elsewhere = {
            name for host in peers if not host.is_draining for name in host.versions
        }
        return hosted_elsewhere.issuperset(self.types)

    def is_leaving(self, head: EntityHead, *, is_for_turn: bool) -> bool:
        """Return whether a drain leaves the further asks of an entity to the next owner. The last
        host continues for half of the drain's time, so that the rest is left for the turns in
        flight.
        """
        if not self.is_draining:
            return False
        if any(host.address for host in self.hosts.able(head) if host.engine != self.id):
            return True
        return not is_for_turn and self.connection.local_time() >= self._last_start_at

    def is_stopping(self, name: Name | None) -> bool:
        """Return whether an entity is in the `stopped` hook of its passivation."""
        activation = None if name is None else self.find(name)
        return activation is not None and activation.is_closing and activation.turns.is_stopping

    def rejects_asks_of(self, name: Name | None) -> bool:
        """Return True for a `stopped` hook late in a drain. Hooks that ask each other would keep
        activating each other's entities.
        """
        return self._drain_rounds > _DRAIN_ROUNDS and self.is_stopping(name)

    async def drain(self, timeout_s: float | None) -> None:
        """Release each entity when its turns in flight have finished."""
        self.is_draining = True
        if timeout_s is not None:
            self._last_start_at = self.connection.local_time() + max(timeout_s, POLL_S) / 2
        self._announce()
        self.lease.renew_soon()
        limit_s = None if timeout_s is None else max(timeout_s, POLL_S)
        with suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                while self.active_count or self._activating:
                    activations = self._activations()
                    self._drain_rounds += bool(activations)
                    for activation in activations:
                        activation.passivate()
                    for activation in activations:
                        await quiet_shield(activation.closed)
                    await asyncio.sleep(0 if activations else 0.01)
                await self.poller.empty_outbox()  # this may be the last entity host
        self._drop_all()
        if self._lost:
            await asyncio.wait(list(self._lost.values()), timeout=_LAST_HOOKS_S)

    def _drop_all(self) -> None:
        for activation in self._activations():
            activation.drop()

    def drop_without_hooks(self) -> None:
        """Forget all entities as a crash does, but keep hosting."""
        was_aborted = self._is_aborted
        self._is_aborted = True
        self._drop_all()
        self._is_aborted = was_aborted

    def abort(self) -> None:
        """Forget all entities without a write. They are free once the engine's lease is gone."""
        self.is_draining = self._is_aborted = True
        self._drop_all()
        if hasattr(self, "_ref"):
            self._ref.kill()

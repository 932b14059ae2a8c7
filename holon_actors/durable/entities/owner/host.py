"""Hosts entities in an engine: takes asks for them, and holds what their activations share.

An *activation* is one period in which a host has an entity in memory. `Activator` starts one,
`ActiveEntities` decides when it ends, and `Drain` ends all before the engine stops. An activation
is *lost* if it ends without having released its entity, for example because another host has taken
the entity over.

A *turn* is an entity's handling of one message, which is committed as a whole or not at all. A
*lease* is the row that an engine keeps renewing to show that it is alive, and what it hosts.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any

from holon_actors.actors import Actor, ActorRef, ActorSystem, OneForOne
from holon_actors.actors.kernel.component import Component
from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.durable.connection import Idle, PeriodicTask, SharedReads
from holon_actors.durable.entities import placement
from holon_actors.durable.entities.entity import Entity
from holon_actors.durable.entities.erasure import Erasure
from holon_actors.durable.entities.histories import delete_expired
from holon_actors.durable.entities.messages import (
    MOVED,
    Activate,
    AskEntity,
    Escaped,
    Reply,
    message_classes_digest,
)
from holon_actors.durable.entities.owner.activation import Activation
from holon_actors.durable.entities.owner.activator import Activator
from holon_actors.durable.entities.owner.active import ActiveEntities
from holon_actors.durable.entities.owner.drain import Drain
from holon_actors.durable.entities.owner.polling import EntityPoller
from holon_actors.durable.entities.owner.turn_services import TurnServices
from holon_actors.durable.entities.owner.write_buffer import WriteBuffer
from holon_actors.durable.entities.placement import Hosts
from holon_actors.durable.entities.state.codec import EntityType
from holon_actors.durable.host import JobRunner
from holon_actors.durable.rows import Lease, Name, keys
from holon_actors.errors import ConfigError

# The time that `stopped` hooks still get after the timeout of a drain.
_LAST_HOOKS_S = 1.0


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

    def __init__(self, runner: JobRunner, turn_services: TurnServices, max_active: int) -> None:
        connection = runner.connection
        self.id = runner.id
        self.connection = connection
        self.tasks = runner.tasks
        self.context = runner.tasks.context
        self.lease = runner.lease
        self.fleet = runner.fleet
        self.crashed_code = runner.crashed_code
        self.runner = runner
        self.turn_services = turn_services
        self.types = turn_services.types
        # Equal for hosts that can decode the same messages.
        self.code = message_classes_digest()

        self.reads = SharedReads(connection, self.tasks.spawn)
        self.erasure = Erasure(connection, self.tasks.spawn)
        self.active = ActiveEntities(
            self.id, self.types, max_active, connection.local_time, self.context
        )
        self.activator = Activator(self)
        self.poller = EntityPoller(self)
        self.drain = Drain(self)

        # The number of turns, by entity type and outcome.
        self.counts: Counter[tuple[str, str]] = Counter()
        self.dead_letters: Counter[str] = Counter()  # by entity type
        self.asking: Counter[Name] = Counter()  # the asks in flight, by the entity that waits
        # True if entities are dropped as in a crash, without calls of their `stopped` hooks.
        self._is_aborted = False
        # The tasks that call the `stopped` hooks of lost activations.
        self._lost: dict[Name, asyncio.Task[None]] = {}
        self._gateway_ref: ActorRef[Any] | None = None
        self._address: str | None = None
        self._hosts = Hosts(())
        # The peers from which `_hosts` was computed.
        self._hosts_of = runner.fleet.peers
        self._soon: list[Callable[[], None]] = []  # see `call_soon`

    def make_periodic_tasks(self) -> list[PeriodicTask]:
        """Return the work that the engine repeats for this host."""

        async def passivate_some() -> Idle:
            return self.active.passivate_some(self.hosts)

        retention = partial(
            delete_expired, self.connection, self.runner.retention_s, self._is_newest
        )
        return [
            self.poller.task,
            PeriodicTask("passivation", passivate_some),
            PeriodicTask("entity-ids", retention),
        ]

    async def start(self, system: ActorSystem) -> None:
        """Open the resources of the entities, and announce the hosted types in the lease."""
        self.system = system
        await self.turn_services.start()
        strategy = OneForOne(max_restarts=1_000, window=1.0)
        name = f"entities-{self.id}"
        ref = self.context.run(
            Component, system, EntityGateway, self, name=name, supervision=strategy
        ).ref
        self._gateway_ref = ref
        if system.endpoint is not None:
            self._address = str(ref.address).partition("#")[0]
        self.announce()
        for baseline in self.activator.baselines.values():
            self.tasks.spawn(baseline.establish(self.connection))

    def announce(self) -> None:
        """Have the next renewal of the lease say what this host takes, and where."""
        versions = {name: kind.version for name, kind in self.types.items()}
        capability = placement.capability(
            self._address, versions, self.code, is_draining=self.drain.has_started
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
    def is_busy(self) -> bool:
        """True while an entity is being activated or released, or something waits for one."""
        if self.activator.is_busy or self._lost:
            return True
        return any(
            activation.is_busy or activation.is_closing for activation in self.active.activations()
        )

    # --- for activations ---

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

    def is_stopping(self, name: Name | None) -> bool:
        """Return whether an entity is in the `stopped` hook of its passivation."""
        activation = None if name is None else self.active.find(name)
        return activation is not None and activation.is_closing and activation.turns.is_stopping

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

    async def wait_lost_stopped(self, name: Name) -> None:
        """Wait until no lost activation of an entity is in its `stopped` hook."""
        stopping = self._lost.get(name)
        if stopping is not None:
            await asyncio.wait([stopping])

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
            self.poller.poll_soon()
        elif buffer.head.wake_at is not None:
            self.poller.note_due(buffer.head.wake_at)

    # --- for callers ---

    def take(
        self, request: Activate | AskEntity, *, is_for_turn: bool = False
    ) -> asyncio.Future[Reply]:
        """Activate an entity, or pass an ask to the activation that it addresses."""
        name = Name(request.type, request.key)
        if isinstance(request, Activate):
            return self.activator.activate(name, is_for_turn=is_for_turn)
        activation = self.active.find(name)
        if activation is not None and activation.number == request.activation:
            return activation.asks.add(request)
        future: asyncio.Future[Reply] = self.connection.loop.create_future()
        future.set_result(MOVED)
        return future

    # --- shutdown ---

    def _drop_all(self) -> None:
        for activation in self.active.activations():
            activation.drop()

    async def drop_with_hooks(self) -> None:
        """Forget all entities without a write, and wait briefly for their `stopped` hooks."""
        self._drop_all()
        if self._lost:
            await asyncio.wait(list(self._lost.values()), timeout=_LAST_HOOKS_S)

    def drop_without_hooks(self) -> None:
        """Forget all entities as a crash does, but keep hosting."""
        was_aborted = self._is_aborted
        self._is_aborted = True
        self._drop_all()
        self._is_aborted = was_aborted

    def abort(self) -> None:
        """Forget all entities without a write. They are free once the engine's lease is gone."""
        self.drain.has_started = True
        self._is_aborted = True
        self._drop_all()
        if self._gateway_ref is not None:
            self._gateway_ref.kill()

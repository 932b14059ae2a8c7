"""Keeps the entities that a host has in memory, and chooses those that leave it.

An *activation* is one period in which a host has an entity in memory, and to *passivate* the entity
is to end that period. A host passivates an entity that is idle, that exceeds `max_active`, or that
belongs on another host (a *handover*). This module only chooses, and the activation does the I/O.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque
from collections.abc import Callable
from contextvars import Context

from holon_actors.durable.connection import Idle
from holon_actors.durable.entities.owner.activation import Activation
from holon_actors.durable.entities.placement import Hosts
from holon_actors.durable.entities.state.codec import EntityType
from holon_actors.durable.rows import Name

# The interval, or *tick*, at which entities are examined for passivation.
_TICK_S = 0.21
# The handovers in one tick, which makes at most 50 in any second.
_HANDOVERS_PER_TICK = 10
# The activations that are examined in one tick.
_EXAMINED_PER_TICK = 1_000
# The time in which a caller who has had an entity activated is expected to send its ask.
_FIRST_ASK_S = 1.0


class ActiveEntities:
    """The activations of the host `engine_id`, in the order of their last use."""

    def __init__(
        self,
        engine_id: str,
        types: dict[str, EntityType],
        max_active: int,
        local_time: Callable[[], float],
        context: Context,
    ) -> None:
        # By type, and then by key. The entity that was used last is at the end.
        self.by_type: dict[str, OrderedDict[str, Activation]] = {
            entity_type: OrderedDict() for entity_type in types
        }
        self._engine_id = engine_id
        self._types = types
        self._max_active = max_active
        self._local_time = local_time
        self._context = context
        self._closing = 0  # The passivations that `_passivate` has started and that still run.
        # The other hosts as `_rebalance` saw them last.
        self._balanced_for: object = None
        # The activations that `_rebalance` still has to consider for a handover.
        self._to_examine: deque[Activation] = deque()

    @property
    def count(self) -> int:
        """The number of entities in memory."""
        return sum(map(len, self.by_type.values()))

    def activations(self) -> list[Activation]:
        """Return all activations."""
        return [activation for of_type in self.by_type.values() for activation in of_type.values()]

    def add(self, activation: Activation) -> None:
        """Add a new activation as the one that was used last."""
        entity_type, key = activation.name
        self.by_type[entity_type][key] = activation

    def find(self, name: Name) -> Activation | None:
        """Return the activation of an entity, if it is here."""
        of_type = self.by_type.get(name.type)
        return None if of_type is None else of_type.get(name.key)

    def touch(self, activation: Activation) -> float:
        """Note that an entity is used now, and return the local time."""
        entity_type, key = activation.name
        of_type = self.by_type[entity_type]
        if key in of_type:
            of_type.move_to_end(key)
        return self._local_time()

    def forget(self, activation: Activation) -> None:
        """Remove an activation that is closed."""
        of_type = self.by_type[activation.name.type]
        if of_type.get(activation.name.key) is activation:
            del of_type[activation.name.key]

    # --- passivation ---

    def _passivate(self, activation: Activation) -> None:
        def closed(_: object) -> None:
            self._closing -= 1

        if not activation.is_closing:
            self._closing += 1
            activation.closed.add_done_callback(closed, context=self._context)
            activation.passivate()
            # Move the entity to the end of `by_type`, so that the search for the next idle entity
            # does not start with it.
            self.touch(activation)

    def passivate_excess(self) -> None:
        """Passivate the entities that were idle longest. One whose first ask is still in flight
        stays, or else callers could displace each other's entities for ever.
        """
        new_since = self._local_time() - _FIRST_ASK_S
        for _ in range(self.count - self._closing - self._max_active):
            oldest_of_types = (
                next((entity for entity in of_type.values() if not entity.is_closing), None)
                for of_type in self.by_type.values()
            )
            candidates = filter(None, oldest_of_types)
            oldest = min(candidates, key=lambda entity: entity.used_at, default=None)
            if oldest is None:
                return
            if not oldest.is_used and oldest.used_at > new_since:
                return
            self._passivate(oldest)

    def passivate_some(self, hosts: Hosts) -> Idle:
        """Passivate idle entities, and hand over those that belong on another entity host."""
        now = self._local_time()
        for entity_type, of_type in self.by_type.items():
            idle_since = now - self._types[entity_type].idle_timeout_s
            for _ in range(min(len(of_type), _EXAMINED_PER_TICK)):
                oldest = next(iter(of_type.values()))
                if oldest.used_at > idle_since:
                    break
                oldest.used_at = self.touch(oldest)
                if not oldest.is_busy:
                    self._passivate(oldest)
        self.passivate_excess()
        self._rebalance(hosts)

        idle_deadlines = [
            next(iter(of_type.values())).used_at + self._types[entity_type].idle_timeout_s
            for entity_type, of_type in self.by_type.items()
            if of_type
        ]
        if self._to_examine or self.count > self._max_active:
            return Idle(_TICK_S, 0.0)
        return Idle(_TICK_S, min(idle_deadlines, default=math.inf) - now)

    def _rebalance(self, hosts: Hosts) -> None:
        """Hand over some of the entities that another host is preferred for."""
        # The time of a lease is left out, as it changes with each renewal.
        peers = [
            (host.engine, host.address, host.versions, host.is_draining)
            for host in hosts.by_engine.values()
            if host.engine != self._engine_id
        ]
        if peers != self._balanced_for:
            self._balanced_for = peers
            self._to_examine = deque(self.activations() if peers else ())
        handed_over = 0
        for _ in range(min(len(self._to_examine), _EXAMINED_PER_TICK)):
            activation = self._to_examine.popleft()
            ranked = hosts.ranked(activation.buffer.head)
            if ranked and ranked[0].engine != self._engine_id and ranked[0].address is not None:
                handed_over += not activation.is_closing
                self._passivate(activation)
            if handed_over == _HANDOVERS_PER_TICK:
                return

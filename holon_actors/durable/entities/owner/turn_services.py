"""What the user's code of all entities gets from its engine: resources, names and test hooks.

A *turn* is an entity's handling of one message, which is committed as a whole or not at all.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.entities.refs import EntityEngine
from holon_actors.durable.entities.state.codec import EntityType
from holon_actors.durable.rows import Name
from holon_actors.runtime.workload import CommonResources

# Gets the state after a turn that has succeeded, and a function that loads it from its bytes.
AfterTurn = Callable[[EntityType, Any, Callable[[], Any]], None]


@dataclass(kw_only=True)
class TurnServices:
    """What the turns of one entity host share. Only tests and simulations set the callbacks."""

    owner: EntityEngine
    types: dict[str, EntityType]
    connection: StoreConnection
    common_resources: CommonResources
    name_of_flow: Callable[[object], str | None]
    # Called with the class of each message that is handled.
    on_turn: Callable[[Name, type], None] | None = None
    after_turn: AfterTurn | None = None
    # Called with each message, before its handler.
    on_message: Callable[[Name, object], None] | None = None
    # Called with the name of a message's class or of a hook, and the error that it has caused.
    on_failure: Callable[[Name, str, Exception], None] | None = None

    async def start(self) -> None:
        """Open the resources of all entity classes."""
        # Only the event loop of a simulation has these functions.
        self.on_message = getattr(self.connection.loop, "holon_on_entity_message", None)
        self.on_failure = getattr(self.connection.loop, "holon_on_entity_failure", None)
        for kind in self.types.values():
            for hook in kind.needs:
                await self.resources_of(kind, hook)

    async def resources_of(self, kind: EntityType, hook: str) -> dict[str, Any]:
        """Return the resources of a hook, by parameter."""
        resources = self.common_resources.instances
        needed = kind.needs[hook].items()
        return {name: await resources.get_async(resource, kind.name) for name, resource in needed}

    def open_resources(self, kind: EntityType, method: str) -> dict[str, Any]:
        """Return the resources of `receive` or of a `@handler` method, which are open."""
        resources = self.common_resources.instances
        return {
            name: resources.get(resource, kind.name)
            for name, resource in kind.needs[method].items()
        }

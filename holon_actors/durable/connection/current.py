"""The durable engine of the running job, entity or served flow."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING

from holon_actors.errors import ConfigError
from holon_actors.flows.resources import CLASS_RESOURCES, resource

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.durable.engine import DurableEngine

__all__ = ["current_engine", "shared_system"]

current_engine: ContextVar[DurableEngine | None] = ContextVar("holon_durable_engine", default=None)
# Returns the actor system for the asks of engines that have none, if the event loop has one.
shared_system: ContextVar[Callable[[], ActorSystem | None] | None] = ContextVar(
    "holon_shared_system", default=None
)


@resource(scope="call")
def durable_engine() -> DurableEngine:
    """Return the engine for `needs(DurableEngine)`."""
    engine = current_engine.get()
    if engine is None:
        raise ConfigError(
            "needs(DurableEngine) works only in a step of a job, or on a server with store=, and"
            ' not with isolation="process"'
        )
    return engine


CLASS_RESOURCES["holon_actors.durable.engine", "DurableEngine"] = durable_engine

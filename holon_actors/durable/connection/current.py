"""Context variables by which code in a job, an entity or a served flow finds its durable engine.

They are in a module of their own, so that reading them does not import the engine.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem


# A `DurableEngine`, or None. Each reader declares the part of it that it uses.
current_engine: ContextVar[Any] = ContextVar("holon_durable_engine", default=None)
# Returns the actor system for the asks of engines that have none, if the event loop has one.
shared_system: ContextVar[Callable[[], ActorSystem | None] | None] = ContextVar(
    "holon_shared_system", default=None
)

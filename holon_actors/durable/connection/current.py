"""Context variables by which code in a job, an entity or a served flow finds its durable engine.

They are in a module of their own, so that reading them does not import the engine.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem


# The current `DurableEngine`, or None. It is typed as `Any`, and each module that reads it declares
# the type that it needs.
current_engine: ContextVar[Any] = ContextVar("holon_durable_engine", default=None)
# A function that returns the event loop's shared actor system, or None. An engine without a system
# of its own uses that system to ask entities.
shared_system: ContextVar[Callable[[], ActorSystem | None] | None] = ContextVar(
    "holon_shared_system", default=None
)

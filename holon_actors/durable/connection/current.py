"""The context variable by which an engine without an actor system finds one.

It is in a module of its own, so that setting it does not import the engine.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem


# A function that returns the event loop's shared actor system, or None. An engine without a system
# of its own uses that system to ask entities.
shared_system: ContextVar[Callable[[], ActorSystem | None] | None] = ContextVar(
    "holon_shared_system", default=None
)

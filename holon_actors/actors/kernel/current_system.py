"""The actor systems of the current context. An unpickled reference is bound to one of them.

The systems are in a context variable, not in a global registry. Two systems in one program or test
therefore do not see each other, unless the code runs inside both.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING

from holon_actors.actors.errors import SystemNotRunning
from holon_actors.actors.kernel.address import Address

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


_systems: ContextVar[tuple[ActorSystem, ...]] = ContextVar("holon_actor_systems", default=())
# Only the contexts of actors have this, and not the code that has entered their system.
_system_of_actor: ContextVar[ActorSystem | None] = ContextVar("holon_system_of_actor", default=None)


def enter_system(system: ActorSystem) -> None:
    """Make `system` the innermost system of the current context."""
    _systems.set((system, *_systems.get()))


def enter_system_as_actor(system: ActorSystem) -> None:
    """Like `enter_system`, for a context in which the code of the system's actors is to run."""
    enter_system(system)
    _system_of_actor.set(system)


def find_system_of_actor() -> ActorSystem | None:
    """Return the system of the actor whose code runs, also in a task that the actor has started."""
    return _system_of_actor.get()


def leave_system(system: ActorSystem) -> None:
    """Remove `system` from the current context, wherever it stands in the order."""
    _systems.set(tuple(other for other in _systems.get() if other is not system))


def current_system(address: Address) -> ActorSystem:
    """Return the system named by `address`, or the innermost system if the context has no system of
    this name. Raises `SystemNotRunning` outside of any system.
    """
    systems = _systems.get()
    if not systems:
        raise SystemNotRunning(f"{address} can only be unpickled where an ActorSystem is active")
    for system in systems:
        if system.name == address.system:
            return system
    return systems[0]

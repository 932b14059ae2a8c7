"""Shows the handlers of stored actors to a test or a simulation, and finds the running one."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextvars import Context, ContextVar, copy_context
from inspect import isawaitable
from typing import TYPE_CHECKING, Any, Protocol

from holon_actors.actors.kernel.cells.behaviours import Handler
from holon_actors.actors.kernel.cells.state import State
from holon_actors.persistence.rows import Name

if TYPE_CHECKING:
    from holon_actors.stored.turns.instance import Instance

_instance: ContextVar[Instance | None] = ContextVar("holon_stored_instance", default=None)


class Observer(Protocol):
    """Follows the handlers and hooks of some hosts."""

    def note_message(self, name: Name, message: object) -> None:
        """Note that a handler begins."""

    def note_return(self, instance: Instance, message: object) -> None:
        """Note that a handler has returned. Its checkpoint follows."""

    def note_failure(self, name: Name, subject: str, error: Exception) -> None:
        """Note the error of a handler or a hook. `subject` names its message's class, or the
        hook.
        """


class _Simulation:
    """Passes the handlers of an engine's stored actors to the trace of a simulation."""

    def __init__(self, loop: Any) -> None:
        self.note_message = loop.holon_on_entity_message
        self.note_failure = loop.holon_on_entity_failure

    def note_return(self, instance: Instance, message: object) -> None:
        """Note that a handler has returned. Its checkpoint follows."""


def find_simulation(loop: asyncio.AbstractEventLoop, surroundings: object) -> Observer | None:
    """Return the observer for the hosts of an engine that runs in a simulation, or None."""
    is_traced = surroundings is not None and hasattr(loop, "holon_on_entity_message")
    return _Simulation(loop) if is_traced else None


def call_observed(
    observer: Observer, instance: Instance, handler: Handler, message: Any, sender: Any
) -> Any:
    """Call a handler, and show it to an observer."""

    async def finish_later(work: Awaitable[Any]) -> Any:
        result = await work
        observer.note_return(instance, message)
        return result

    observer.note_message(instance.key.name, message)
    result = handler(message, sender)
    if isawaitable(result):
        return finish_later(result)
    observer.note_return(instance, message)
    return result


def enter_key(instance: Instance) -> Context:
    """Let `find_running_instance` find a new actor object in its constructor, hooks and
    handlers. Return the context variables that it starts with.
    """
    _instance.set(instance)
    context = copy_context()
    instance.cell.reset_variables(context)
    return context


def is_in_stored_actor() -> bool:
    """Like `find_running_instance`, but also True in a concurrent method, a stream and a task."""
    return _instance.get() is not None


def find_running_instance() -> Instance | None:
    """Return the actor object whose handler or hook runs this code, on an engine or in a test."""
    instance = _instance.get()
    if instance is None or not instance.cell.is_alive:
        return None
    is_in_hook = instance.cell.state is not State.RUNNING
    return instance if is_in_hook or instance.transactions.is_turn_open else None

"""Makes the instance of a Thespian actor, and gives it messages. Runs where the instance lives."""

from __future__ import annotations

import logging
from importlib import import_module
from typing import Any

from holon_actors import actors
from holon_actors.compat.thespian.actor import Actor, Context
from holon_actors.compat.thespian.address import ActorAddress
from holon_actors.compat.thespian.errors import InvalidActorSpecification, UnsupportedByHolon
from holon_actors.compat.thespian.messages import ActorExitRequest, ThespianWatch
from holon_actors.typed_values.hints import signature_of

__all__ = ["actor_class", "attempt", "build"]

_logger = logging.getLogger("holon_actors.compat.thespian")


def actor_class(specification: Any) -> type[Any]:
    """Return the class that `createActor` was given, or the one of this name. Raises
    `InvalidActorSpecification`, or the error of importing its module.
    """
    found = specification
    if isinstance(specification, str):
        module, _, name = specification.rpartition(".")
        if not module:
            reason = "a name has to include its module, such as 'shop.actors.Account'"
            raise InvalidActorSpecification(specification, reason)
        found = getattr(import_module(module), name, None)
        if found is None:
            raise InvalidActorSpecification(specification, f"{module} has no {name}")
    if not isinstance(found, type) or not issubclass(found, Actor | actors.Actor):
        raise InvalidActorSpecification(specification, "not an actor class")
    return found


def build(
    kind: type[Actor],
    context: Context,
    capabilities: dict[str, Any],
    requirements: dict[str, Any] | None,
) -> Actor:
    """Make the instance. Raises what its constructor raises."""
    offered = {"capabilities": capabilities, "requirements": requirements}
    wanted = signature_of(kind.__init__).parameters
    actor = kind.__new__(kind)
    actor._holon = context  # before __init__, which may use it
    actor.__init__(**{name: offered[name] for name in wanted if name in offered})  # type: ignore[misc]
    return actor


def attempt(actor: Actor, message: Any, sender: ActorAddress) -> Exception | None:
    """Let the actor handle a message, and once more if it raises an exception. Returns the second
    exception. An actor that fails while it exits has exited all the same.
    """
    error = _handle(actor, message, sender)
    if error is None:
        return None
    if isinstance(message, ActorExitRequest):
        _logger.info("%s failed while it was exiting", actor.myAddress, exc_info=error)
        return None
    name = type(message).__name__
    _logger.info("%s failed to handle a %s; retrying it", actor.myAddress, name, exc_info=error)
    return _handle(actor, message, sender)


def _handle(actor: Actor, message: Any, sender: ActorAddress) -> Exception | None:
    try:
        result = actor.receiveMessage(message, sender)
        if isinstance(result, ThespianWatch) and result.filenos:
            raise UnsupportedByHolon(
                "watching file descriptors",
                "use a Holon actor, whose `async` handlers can wait for sockets and pipes",
            )
    except Exception as error:  # noqa: BLE001  # the handler's
        trace = error.__traceback__
        # Without this function, so that the traceback begins in the program.
        return error if trace is None else error.with_traceback(trace.tb_next)
    return None

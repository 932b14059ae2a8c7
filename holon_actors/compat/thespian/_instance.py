"""Creates the *instance*, which is the user's Thespian actor, and passes messages to it.

This code runs wherever the instance lives: in its adapter, or in a process of its own.

A handler sees Holon's event loop, and may start tasks on it. If it fails because it starts a loop
of its own, Holon's loop is hidden for the second attempt, and from then on for that class of actor
and message. The same goes for a constructor.
"""

import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from typing import Any

from holon_actors import actors
from holon_actors.compat.thespian._event_loops import (
    is_about_missing_loop,
    is_about_running_loop,
    loop_hidden,
)
from holon_actors.compat.thespian.actor import Actor, Context
from holon_actors.compat.thespian.address import ActorAddress
from holon_actors.compat.thespian.errors import (
    InvalidActorSpecification,
    NoCompatibleSystemForActor,
    UnsupportedByHolon,
)
from holon_actors.compat.thespian.messages import ActorExitRequest, ThespianWatch
from holon_actors.compat.thespian.troupe import _Work
from holon_actors.util.annotations import signature_of

Handler = Callable[[Any, ActorAddress], Any]

_logger = logging.getLogger("holon_actors.compat.thespian")

# The classes of actors whose constructors have run their own event loop.
_constructors_with_loop: set[type] = set()
# For each class of actors, the classes of messages whose handlers have run their own event loop.
_handlers_with_loop: dict[type, set[type]] = {}


class _Effects(threading.local):
    """Holds back what a constructor sends, until it is clear that it need not run again."""

    held: list[Callable[[], object]] | None = None

    def carry_out(self, effect: Callable[..., object], *arguments: Any) -> None:
        """Call `effect` now, or after the constructor that this thread is running."""
        if self.held is None:
            effect(*arguments)
        else:
            self.held.append(partial(effect, *arguments))

    @contextmanager
    def holding(self) -> Iterator[list[Callable[[], object]]]:
        """Gather the effects of a block in a list, and then carry out those that remain in it."""
        outer = self.held  # A child's constructor may run within that of its parent.
        held = self.held = []
        try:
            yield held
        finally:
            self.held = outer
            for effect in held:
                self.carry_out(effect)


effects = _Effects()


def actor_class(specification: Any) -> type[Any]:
    """Return the class that `createActor` was given, or the one of this name. Raises
    `InvalidActorSpecification`, or the error of importing its module.
    """
    cls = specification
    if isinstance(specification, str):
        module, _, name = specification.rpartition(".")
        if not module:
            reason = "a name has to include its module, such as 'shop.actors.Account'"
            raise InvalidActorSpecification(specification, reason)
        cls = getattr(import_module(module), name, None)
        if cls is None:
            raise InvalidActorSpecification(specification, f"{module} has no {name}")
    if not isinstance(cls, type) or not issubclass(cls, Actor | actors.Actor):
        raise InvalidActorSpecification(specification, "not an actor class")
    return cls


def check_capabilities(
    kind: type, capabilities: dict[str, Any], requirements: dict[str, Any] | None
) -> None:
    """Raise `NoCompatibleSystemForActor` if the system does not suit a class of actors."""
    suits = getattr(kind, "actorSystemCapabilityCheck", None)
    if suits is not None and not suits(capabilities, requirements or {}):
        raise NoCompatibleSystemForActor(kind)


def build(
    kind: type[Actor],
    context: Context,
    capabilities: dict[str, Any],
    requirements: dict[str, Any] | None,
) -> Actor:
    """Make the instance. Raises what its constructor raises."""
    offered = {"capabilities": capabilities, "requirements": requirements}
    parameters = signature_of(kind.__init__).parameters
    arguments = {name: offered[name] for name in parameters if name in offered}
    if not context.hides_loop and kind not in _constructors_with_loop:
        with effects.holding() as held:
            try:
                return _construct(kind, context, arguments)
            except Exception as error:
                if not is_about_running_loop(error):
                    raise
            context.discard_children()
            held.clear()
        _constructors_with_loop.add(kind)
    with loop_hidden():
        return _construct(kind, context, arguments)


def _construct(kind: type[Actor], context: Context, arguments: dict[str, Any]) -> Actor:
    actor = kind.__new__(kind)
    actor._holon = context  # before __init__, which may use it
    actor.__init__(**arguments)  # type: ignore[misc]
    return actor


def attempt(
    actor: Actor, message: Any, sender: ActorAddress, handler: Handler | None = None
) -> Exception | None:
    """Let the actor handle a message, and once more if it raises an exception. Returns the second
    exception. An actor that fails while it exits has exited all the same.

    `handler` is called in place of the actor's `receiveMessage`.
    """
    message_class = type(message.message) if type(message) is _Work else type(message)
    always_hides = actor._holon.hides_loop
    hides_loop = always_hides or message_class in _handlers_with_loop.get(type(actor), ())
    error = _handle(handler or actor.receiveMessage, message, sender, hides_loop)
    if error is None:
        return None

    exits = isinstance(message, ActorExitRequest)
    retries = not exits
    if not hides_loop and is_about_running_loop(error):
        _handlers_with_loop.setdefault(type(actor), set()).add(message_class)
        hides_loop = retries = True
    elif hides_loop and not always_hides and is_about_missing_loop(error):
        hides_loop = False  # Unlike an earlier message of its class, this one needs Holon's loop.
        retries = True
    if retries:
        name = type(message).__name__
        _logger.info("%s failed to handle a %s; retrying it", actor.myAddress, name, exc_info=error)
        error = _handle(handler or actor.receiveMessage, message, sender, hides_loop)
    if exits and error is not None:
        _logger.info("%s failed while it was exiting", actor.myAddress, exc_info=error)
        return None
    return error


def _handle(
    handler: Handler, message: Any, sender: ActorAddress, hides_loop: bool
) -> Exception | None:
    """Call a handler once. Returns its exception, or None."""
    try:
        if hides_loop:
            with loop_hidden():
                result = handler(message, sender)
        else:
            result = handler(message, sender)
        if isinstance(result, ThespianWatch) and result.filenos:
            raise UnsupportedByHolon(
                "watching file descriptors",
                "use a Holon actor, whose `async` handlers can wait for sockets and pipes",
            )
    except Exception as error:  # noqa: BLE001  # the user's handler may raise anything
        trace = error.__traceback__
        # Drop this function's frame, so that the traceback starts in the user's code.
        return error if trace is None else error.with_traceback(trace.tb_next)
    return None

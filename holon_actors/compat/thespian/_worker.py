"""Creates and runs the *instance*, which is the user's Thespian actor.

Each instance has an *adapter*, the Holon actor that owns its mailbox and its children (see
`_adapter`). `build` and `attempt` run wherever the instance lives: in the adapter, or with a
multiprocess base in a `Worker`, a Holon actor in its own process.

A `Worker` gets each message from the adapter in a `Parcel`. It sends the instance's calls, such as
`send`, back as *orders*: the name of a method of the adapter, with its arguments.
"""

from __future__ import annotations

import logging
import pickle
import traceback
from datetime import timedelta
from importlib import import_module
from itertools import count
from typing import Any

from holon_actors import actors
from holon_actors.actors import Actor as HolonActor
from holon_actors.actors import ActorRef, Address, message
from holon_actors.compat.thespian.actor import Actor, Context
from holon_actors.compat.thespian.address import ActorAddress, address_of
from holon_actors.compat.thespian.errors import InvalidActorSpecification, UnsupportedByHolon
from holon_actors.compat.thespian.messages import ActorExitRequest, ThespianWatch
from holon_actors.compat.thespian.system import ActorSystem
from holon_actors.interprocess.context_parts import code_dumps
from holon_actors.util.annotations import signature_of

_logger = logging.getLogger("holon_actors.compat.thespian")


# --- creating the instance and passing it messages ---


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


def build(
    kind: type[Actor],
    context: Context,
    capabilities: dict[str, Any],
    requirements: dict[str, Any] | None,
) -> Actor:
    """Make the instance. Raises what its constructor raises."""
    offered = {"capabilities": capabilities, "requirements": requirements}
    parameters = signature_of(kind.__init__).parameters
    actor = kind.__new__(kind)
    actor._holon = context  # before __init__, which may use it
    actor.__init__(**{name: offered[name] for name in parameters if name in offered})  # type: ignore[misc]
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
    """Call the actor's handler once. Returns its exception, or None."""
    try:
        result = actor.receiveMessage(message, sender)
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


# --- an instance in a process of its own ---


@message(name="holon_actors.compat.thespian._parcel.Parcel")
class Parcel:
    """A message for the instance, sent by its adapter. Both parts are pickled."""

    envelope: bytes  # the address of the sender, and the global names if there are new ones
    content: bytes


def packed(*values: Any) -> bytes:
    """Pickle values for the other process. Classes that it cannot import are sent as code."""
    try:
        data = pickle.dumps(values)
    except (pickle.PicklingError, AttributeError, TypeError):
        return code_dumps(values)
    # Pickle refers to a class by its module, and the other process has a different `__main__`.
    return code_dumps(values) if b"__main__" in data else data


def unpacked(data: bytes) -> tuple[Any, ...]:
    """Return the values that were packed."""
    values: tuple[Any, ...] = pickle.loads(data)  # noqa: S301  # sent by this program's other process
    return values


class Worker(HolonActor):
    """Runs the instance in a process. Implements `Context` for it, by orders to the adapter."""

    def __init__(self, kind: type[Actor], arguments: bytes) -> None:
        ActorSystem._inside_actor = True
        requirements, self.global_name, capabilities = unpacked(arguments)
        self._names: dict[str, ActorAddress] = {}  # the actors by their global names
        self._numbers = count(1)  # for the names of children
        # The instance has got an exit request, or has raised SystemExit.
        self._knows_of_exit = False
        self._instance = build(kind, self, capabilities, requirements)
        self._order("ready")

    def receive(self, message: Parcel, sender: ActorRef[Any] | None) -> None:
        source, names = unpacked(message.envelope)
        if names is not None:
            self._names = names
        try:
            (value,) = unpacked(message.content)
        except Exception as unknown:  # noqa: BLE001  # a class that cannot be imported here
            self._order_with_error("unreadable", message.content, source, error=unknown)
            return
        exits = isinstance(value, ActorExitRequest)
        self._knows_of_exit = self._knows_of_exit or exits
        if exits:
            self._order("exiting")
        try:
            error = attempt(self._instance, value, source)
        except SystemExit:
            self._knows_of_exit = True
            self._order("leave", True)
            self.stop()  # no message reaches the instance any more
            return
        if error is not None:
            self.failed(value, source, "".join(traceback.format_exception(error)), error)
        if exits:
            self._order("leave", value.isRecursive)

    def stopped(self) -> None:
        """Let the instance clean up, if it was not asked to exit before."""
        if not self._knows_of_exit:
            attempt(self._instance, ActorExitRequest(), self.my_address)

    def _order(self, name: str, *arguments: Any) -> None:
        """Have the adapter call its method of this name."""
        self.tell(self.parent, (name, packed(*arguments)))

    def _order_with_error(self, name: str, *arguments: Any, error: Exception) -> None:
        """Like `_order`, with an exception as the last argument."""
        try:
            self._order(name, *arguments, error)
        except Exception:  # noqa: BLE001  # an exception that cannot be pickled
            self._order(name, *arguments, RuntimeError(f"{type(error).__name__}: {error}"))

    # --- what the instance can do, see `Context` ---

    @property
    def my_address(self) -> ActorAddress:
        return address_of(self.parent)

    def deliver(self, target: ActorRef[Any], message: Any) -> None:
        self._order("deliver", target, message)

    def create(
        self, kind: type | str, requirements: dict[str, Any] | None, global_name: str | None
    ) -> ActorAddress:
        named = self._names.get(global_name or "")
        if named is not None:
            return named
        # The address is needed now, so it is made here, with a uid that no other process uses.
        parent = self.parent.address
        system = self.system
        system._uid += 1
        label = kind.rpartition(".")[2] if isinstance(kind, str) else kind.__name__
        name = f"{label.lower() if label.isascii() else 'actor'}-{next(self._numbers)}"
        address = Address(parent.system, f"{parent.path}/{name}", system._uid, parent.endpoint)
        self._order("create", kind, requirements, global_name, address)
        child = address_of(system.ref(address))
        if global_name:
            self._names[global_name] = child
        return child

    def failed(self, message: Any, sender: ActorRef[Any], details: str, error: Exception) -> None:
        self._order_with_error("failed", message, sender, details, error=error)

    def wake(self, delay: timedelta | float, payload: Any) -> None:
        self._order("wake", delay, payload)

    def handle_dead_letters(self, enabled: bool) -> None:
        self._order("handle_dead_letters", enabled)

    def update_capability(self, name: str, value: Any) -> None:
        self._order("update_capability", name, value)

    def shut_down(self) -> None:
        self._order("shut_down")

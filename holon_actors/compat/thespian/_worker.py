"""The process of a Thespian actor: the instance, and its orders to the adapter in the system."""

from __future__ import annotations

import pickle
import traceback
from datetime import timedelta
from itertools import count
from typing import Any

from holon_actors.actors import Actor as HolonActor
from holon_actors.actors import ActorRef, Address, message
from holon_actors.compat.thespian._instance import attempt, build
from holon_actors.compat.thespian.actor import Actor
from holon_actors.compat.thespian.address import ActorAddress, address_of
from holon_actors.compat.thespian.messages import ActorExitRequest
from holon_actors.compat.thespian.system import ActorSystem
from holon_actors.interprocess.context_parts import code_dumps

__all__ = ["Parcel", "Worker", "packed", "unpacked"]


# Pickles what goes between an adapter and the instance in its process.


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
    return code_dumps(values) if b"__main__" in data else data


def unpacked(data: bytes) -> tuple[Any, ...]:
    """Return the values that were packed."""
    values: tuple[Any, ...] = pickle.loads(data)  # noqa: S301  # of the program's own other process
    return values


class Worker(HolonActor):
    """Runs the instance in a process. Implements `Context` for it, by orders to the adapter."""

    def __init__(self, kind: type[Actor], arguments: bytes) -> None:
        ActorSystem._inside_actor = True
        requirements, self.global_name, capabilities = unpacked(arguments)
        self._names: dict[str, ActorAddress] = {}
        self._numbers = count(1)
        self._told = False  # the instance knows that it has to exit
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
        self._told = self._told or exits
        if exits:
            self._order("exiting")
        try:
            error = attempt(self._instance, value, source)
        except SystemExit:
            self._told = True
            self._order("leave", True)
            self.stop()  # no message reaches the instance any more
            return
        if error is not None:
            details = "".join(traceback.format_exception(error))
            self._order_with_error("failed", value, source, details, error=error)
        if exits:
            self._order("leave", value.isRecursive)

    def stopped(self) -> None:
        """Let the instance clean up, if it was not asked to exit before."""
        if not self._told:
            attempt(self._instance, ActorExitRequest(), self.my_address)

    def _order(self, name: str, *arguments: Any) -> None:
        """Have the adapter call its method of this name."""
        self.tell(self.parent, (name, packed(*arguments)))

    def _order_with_error(self, name: str, *arguments: Any, error: Exception) -> None:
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
        parent, system = self.parent.address, self.system
        system._uid += 1
        label = kind.rpartition(".")[2] if isinstance(kind, str) else kind.__name__
        name = f"{label.lower() if label.isascii() else 'actor'}-{next(self._numbers)}"
        address = Address(parent.system, f"{parent.path}/{name}", system._uid, parent.endpoint)
        self._order("create", kind, requirements, global_name, address)
        child = address_of(system.ref(address))
        if global_name:
            self._names[global_name] = child
        return child

    def wake(self, delay: timedelta | float, payload: Any) -> None:
        self._order("wake", delay, payload)

    def handle_dead_letters(self, wanted: bool) -> None:
        self._order("handle_dead_letters", wanted)

    def update_capability(self, name: str, value: Any) -> None:
        self._order("update_capability", name, value)

    def shut_down(self) -> None:
        self._order("shut_down")

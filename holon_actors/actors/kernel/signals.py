"""Signals: messages from the kernel, which `receive` gets ahead of the messages of other actors.
Only `Terminated` waits until the messages that came before it have been handled.
"""

from dataclasses import dataclass
from typing import Any

from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.util.wire_names import wire_named


class Signal:
    """Base class of the messages that Holon itself sends to an actor, such as `Terminated`."""

    __slots__ = ()


class Drained(Signal):
    """Ends its actor when all messages before it have been handled. No actor receives it."""

    __slots__ = ()


@wire_named("holon_actors.actors.signals.Terminated")
@dataclass(frozen=True, slots=True)
class Terminated(Signal):
    """A watched actor has terminated. The signal comes after all messages that this actor has sent.

    `reason` is "stopped", "failed", "killed", "not-found" (there is no actor at this address) or
    "node-lost" (its node is unreachable, and the actor may still be running). If an actor has
    already terminated, watching its reference from `spawn` gives the reason for that, and watching
    a new one from `system.ref(address)` gives "not-found".

    From another node, it follows everything that the actor has sent with `tell` to the watcher's
    node. That does not hold for "node-lost".
    """

    ref: ActorRef[Any]
    reason: str = "stopped"


@wire_named("holon_actors.actors.signals.ReceiveTimeout")
@dataclass(frozen=True, slots=True)
class ReceiveTimeout(Signal):
    """No message has arrived for the time given to `set_receive_timeout`."""


@wire_named("holon_actors.actors.signals.ChildFailed")
@dataclass(frozen=True, slots=True)
class ChildFailed(Signal):
    """A child was stopped because of `error`, as the supervision decided `Directive.STOP`."""

    ref: ActorRef[Any]
    error: BaseException


@wire_named("holon_actors.actors.signals.PipeFailed")
@dataclass(frozen=True, slots=True)
class PipeFailed(Signal):
    """The awaitable given to `pipe_to_self` has raised `error`."""

    error: BaseException

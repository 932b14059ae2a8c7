"""The base classes of Thespian actors. What they ask of their system is done by a `Context`."""

import logging
from collections.abc import Callable
from datetime import timedelta
from typing import Any, NoReturn, Protocol, TypeVar

from holon_actors.actors import ActorRef
from holon_actors.actors.kernel.ref import ordinary
from holon_actors.compat.thespian import errors
from holon_actors.compat.thespian.address import ActorAddress

C = TypeVar("C", bound=type)


class Context(Protocol):
    """The surroundings of a Thespian actor, in the system's process or in the actor's own."""

    global_name: str | None
    hides_loop: bool  # whether the actor never sees Holon's event loop

    @property
    def my_address(self) -> ActorAddress: ...
    def deliver(self, target: ActorRef[Any], message: Any) -> None: ...
    def create(
        self, kind: type | str, requirements: dict[str, Any] | None, global_name: str | None
    ) -> ActorAddress: ...
    def discard_children(self) -> None: ...
    def failed(
        self, message: Any, sender: ActorRef[Any], details: str, error: Exception
    ) -> None: ...
    def wake(self, delay: timedelta | float, payload: Any) -> None: ...
    def handle_dead_letters(self, enabled: bool) -> None: ...
    def update_capability(self, name: str, value: Any) -> None: ...
    def shut_down(self) -> None: ...


def seconds_of(delay: timedelta | float) -> float:
    """Return the time until a wakeup in seconds."""
    seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
    return max(0.0, seconds)


def reference_of(target: Any) -> ActorRef[Any]:
    """Return the reference for the target of a message. Raises `InvalidActorAddress`."""
    ref: object = ordinary(target)
    if not isinstance(ref, ActorRef):
        raise errors.InvalidActorAddress(target)
    return ref


def reject_sources(*_: object) -> NoReturn:
    """Raise `UnsupportedByHolon` for whatever loads code at run time."""
    raise errors.UnsupportedByHolon(
        "loading actors from zip files", "install the code, and name its class in createActor"
    )


class Actor:
    """Base of Thespian actors. Override `receiveMessage`.

    Unlike in Thespian, the constructor may already send messages and create actors. If it has
    parameters called `capabilities` or `requirements`, it gets those of the system and of the call
    of `createActor`.
    """

    _holon: Context

    def receiveMessage(self, msg: Any, sender: ActorAddress) -> Any:
        """Handle one message. If this raises an exception twice, the sender gets the message back
        in a `PoisonMessage`.
        """
        raise NotImplementedError(f"{type(self).__name__} does not override receiveMessage")

    @property
    def myAddress(self) -> ActorAddress:
        """The address of this actor."""
        return self._holon.my_address

    @property
    def globalName(self) -> str | None:
        """The name that `createActor(globalName=...)` has given, or None."""
        return self._holon.global_name

    def createActor(
        self,
        actorClass: type | str,
        targetActorRequirements: dict[str, Any] | None = None,
        globalName: str | None = None,
        sourceHash: str | None = None,
    ) -> ActorAddress:
        """Create a child and return its address. If there is an actor called `globalName`, return
        the address of that one.

        The class may be a Thespian actor, a Holon actor, or the full name of either. If the child
        cannot start, this actor receives `ChildActorExited`.
        """
        if sourceHash is not None:
            reject_sources()
        return self._holon.create(actorClass, targetActorRequirements, globalName)

    def send(self, targetAddr: ActorRef[Any], msg: Any) -> None:
        """Send a message to an actor. Raises `InvalidActorAddress`."""
        target = targetAddr if type(targetAddr) is ActorAddress else reference_of(targetAddr)
        self._holon.deliver(target, msg)

    def wakeupAfter(self, timePeriod: timedelta | float, payload: Any = None) -> None:
        """Receive `WakeupMessage(timePeriod, payload)` after this time. Numbers are seconds."""
        self._holon.wake(timePeriod, payload)

    def handleDeadLetters(self, startHandling: bool = True) -> None:
        """Receive undeliverable messages as `DeadEnvelope`, in place of any earlier handler."""
        self._holon.handle_dead_letters(startHandling)

    def updateCapability(self, capabilityName: str, capabilityValue: Any = None) -> None:
        """Set a capability of the system, or remove it with None. Actors that need it exit."""
        self._holon.update_capability(capabilityName, capabilityValue)

    def actorSystemShutdown(self) -> None:
        """Stop all actors of the system."""
        self._holon.shut_down()

    def logger(self, name: str | None = None) -> logging.LoggerAdapter[logging.Logger]:
        """Return a logger whose records have the `actorAddress` of this actor."""
        return logging.LoggerAdapter(
            logging.getLogger(name), {"actorAddress": str(self._holon.my_address)}
        )

    def notifyOnSystemRegistrationChanges(self, startHandling: bool = True) -> None:
        """Do nothing, as there is no convention whose changes could be reported."""

    def notifyOnSourceAvailability(self, enable: bool = True) -> None:
        """Do nothing, as no sources are ever loaded."""

    def registerSourceAuthority(self) -> None:
        """Raise `UnsupportedByHolon`."""
        reject_sources()

    def loadActorSource(self, fname: Any) -> str:
        """Raise `UnsupportedByHolon`."""
        reject_sources()

    def unloadActorSource(self, sourceHash: str) -> None:
        """Raise `UnsupportedByHolon`."""
        reject_sources()

    def preRegisterRemoteSystem(self, remoteAddress: Any, remoteCapabilities: Any) -> None:
        """Raise `UnsupportedByHolon`."""
        raise errors.UnsupportedByHolon("a convention of systems", errors.INSTEAD_OF_CONVENTIONS)

    def deRegisterRemoteSystem(self, remoteAddress: Any) -> None:
        """Do nothing, as no remote system can have been registered."""

    def __str__(self) -> str:
        return f"{type(self).__name__} at {self._holon.my_address}"


class ActorTypeDispatcher(Actor):
    """An actor with one method for each class of message.

    It calls `receiveMsg_NAME(message, sender)`, where NAME is the class of the message, or the
    nearest of its base classes for which there is such a method.

    A method that returns `self.SUPER` passes the message on: to the method of the same name in a
    base class of the actor, and then to that for a base class of the message. A message that no
    method handles goes to `receiveUnrecognizedMessage`, if there is one.
    """

    SUPER = "holon_actors.compat.thespian.SUPER"

    def receiveMessage(self, msg: Any, sender: ActorAddress) -> Any:
        kind = ActorAddress if isinstance(msg, ActorRef) else type(msg)
        for base in kind.__mro__:
            name = f"receiveMsg_{base.__name__}"
            for owner in type(self).__mro__:
                method = vars(owner).get(name)
                if method is None:
                    continue
                result = method.__get__(self, type(self))(msg, sender)
                if result is not self.SUPER:
                    return result
        fallback = getattr(self, "receiveUnrecognizedMessage", None)
        return None if fallback is None else fallback(msg, sender)


def requireCapability(cap: str, value: Any = None) -> Callable[[C], C]:
    """Decorate an actor class that needs a capability of its system: any true value, or exactly
    `value`.
    """

    def decorate(cls: C) -> C:
        inner = getattr(cls, "actorSystemCapabilityCheck", None)

        def check(capabilities: dict[str, Any], requirements: Any) -> bool:
            present = capabilities.get(cap, False)
            suits = bool(present) if value is None else present == value
            return suits and (inner is None or bool(inner(capabilities, requirements)))

        cls.actorSystemCapabilityCheck = staticmethod(check)  # type: ignore[attr-defined]
        return cls

    return decorate

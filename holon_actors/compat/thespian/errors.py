"""The exceptions of Thespian's interface."""

from typing import Any

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.compat.thespian.errors.ActorSystemException")
class ActorSystemException(HolonError):
    """Base of the exceptions of this package."""


@wire_named("holon_actors.compat.thespian.errors.InvalidActorAddress")
class InvalidActorAddress(ActorSystemException):
    """A message was sent to something that is not the address of an actor."""

    def __init__(self, addr: Any, desc: str = "not the address of an actor") -> None:
        super().__init__(f"{addr!r} is {desc}")
        self.actorAddress = addr


@wire_named("holon_actors.compat.thespian.errors.ActorSystemFailure")
class ActorSystemFailure(ActorSystemException):
    """The system could not do what the program has asked for."""


@wire_named("holon_actors.compat.thespian.errors.ActorSystemStartupFailure")
class ActorSystemStartupFailure(ActorSystemFailure):
    """The system could not start."""


@wire_named("holon_actors.compat.thespian.errors.ActorSystemRequestTimeout")
class ActorSystemRequestTimeout(ActorSystemFailure):
    """A new actor was not ready in time."""


@wire_named("holon_actors.compat.thespian.errors.NoCompatibleSystemForActor")
class NoCompatibleSystemForActor(ActorSystemException):
    """The system does not have the capabilities that the actor needs."""

    def __init__(self, actorClass: Any, msg: str = "the system lacks a capability") -> None:
        super().__init__(f"{msg} that {_name_of(actorClass)} needs")
        self.actorClass = actorClass


@wire_named("holon_actors.compat.thespian.errors.InvalidActorSourceHash")
class InvalidActorSourceHash(ActorSystemException):
    """An actor was to be created from sources that are not loaded."""


@wire_named("holon_actors.compat.thespian.errors.InvalidActorSpecification")
class InvalidActorSpecification(ActorSystemException, ValueError):
    """The first argument of `createActor` is neither an actor class nor the name of one."""

    def __init__(self, specification: Any, reason: str | None = None) -> None:
        because = "" if reason is None else f": {reason}"
        super().__init__(f"createActor({_name_of(specification)}){because}")


INSTEAD_OF_CONVENTIONS = (
    "add hosts with `holon node FILE --join`, and spawn holon_actors.Actor classes with"
    ' dispatcher=Remote(requires=...): see "Spread actors over machines" in the manual'
)


@wire_named("holon_actors.compat.thespian.errors.UnsupportedByHolon")
class UnsupportedByHolon(ActorSystemException, NotImplementedError):
    """A feature of Thespian that this package does not have. The message explains what to use
    instead.
    """

    def __init__(self, feature: str, instead: str) -> None:
        super().__init__(f"{feature} is not supported by holon_actors.compat.thespian; {instead}")
        self.feature = feature


def _name_of(specification: Any) -> str:
    return getattr(specification, "__qualname__", repr(specification))

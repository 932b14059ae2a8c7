"""The messages that the system sends to Thespian actors, and those that control an actor."""

from datetime import timedelta
from typing import Any, ClassVar

from holon_actors.actors.process.pickling import packed_error, unpacked_error

# The version of Thespian's interface that this package follows, for capability checks.
ThespianGeneration = (3, 10)


class ActorSystemMessage:
    """Base class of the messages that Thespian itself defines, such as `WakeupMessage`."""


class ActorExitRequest(ActorSystemMessage):
    """Stops an actor after it has handled this message. Its children stop too, if `recursive`."""

    def __init__(self, recursive: bool = True) -> None:
        self._recursive = recursive

    @property
    def isRecursive(self) -> bool:
        """True if the children stop with the actor."""
        return self._recursive

    def notRecursive(self) -> None:
        """Keep the children running. For the actor that has received the request."""
        self._recursive = False

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ActorExitRequest)

    __hash__ = None  # type: ignore[assignment]  # the request is mutable

    def __repr__(self) -> str:
        return f"ActorExitRequest(recursive={self._recursive})"


class _Fields:
    """Equality and text for classes with fields. Data classes would take longer to import, in the
    process of each actor.
    """

    _compared: ClassVar[tuple[str, ...]]  # the attributes that `==` and `repr` use

    def _values(self) -> list[Any]:
        return [getattr(self, name) for name in self._compared]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, type(self)) and self._values() == other._values()

    __hash__ = None  # type: ignore[assignment]  # the fields can change

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={getattr(self, name)!r}" for name in self._compared)
        return f"{type(self).__name__}({fields})"


class ChildActorExited(_Fields, ActorSystemMessage):
    """Notifies an actor that one of its children has exited, or could not be created."""

    _compared = ("childAddress",)

    def __init__(self, childAddress: Any) -> None:
        self.childAddress = childAddress


class PoisonMessage(_Fields, ActorSystemMessage):
    """Returns a message to its sender, as the handler has raised an exception twice. `details` is
    the traceback.
    """

    _compared = ("poisonMessage",)

    def __init__(
        self, poisonMessage: Any, details: str | None = None, error: BaseException | None = None
    ) -> None:
        self.poisonMessage = poisonMessage
        self.details = details
        self.error = error

    def __getstate__(self) -> dict[str, Any]:
        # Plain pickle writes many exceptions, such as `HTTPError`, that it cannot read again.
        state = dict(vars(self))
        if isinstance(state.get("error"), BaseException):
            state["_packed_error"] = packed_error(state.pop("error"))
        return state

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        if "_packed_error" in state:
            self.error = unpacked_error(vars(self).pop("_packed_error"))

    def __str__(self) -> str:
        return f"{self!r}: {self.details}" if self.details else repr(self)


class WakeupMessage(_Fields, ActorSystemMessage):
    """Arrives `delayPeriod` after `Actor.wakeupAfter`, with the payload that was given there."""

    _compared = ("delayPeriod", "payload")

    def __init__(self, delayPeriod: timedelta | float, payload: Any = None) -> None:
        self.delayPeriod = delayPeriod
        self.payload = payload


class DeadEnvelope(_Fields, ActorSystemMessage):
    """A message that could not be delivered, for the actor that handles dead letters."""

    _compared = ("deadAddress", "deadMessage")

    def __init__(self, deadAddress: Any, deadMessage: Any) -> None:
        self.deadAddress = deadAddress
        self.deadMessage = deadMessage


class ActorSystemConventionUpdate(_Fields, ActorSystemMessage):
    """Reports a change in a convention of systems. Never sent here, as there are no conventions."""

    _compared = ("remoteAdminAddress", "remoteCapabilities", "remoteAdded")

    def __init__(
        self, remoteAdminAddress: Any, remoteCapabilities: Any = None, remoteAdded: bool = True
    ) -> None:
        self.remoteAdminAddress = remoteAdminAddress
        self.remoteCapabilities = remoteCapabilities
        self.remoteAdded = remoteAdded


class ThespianWatch:
    """The return value of a handler that wants to watch file descriptors. Not supported here."""

    def __init__(self, filenos: Any) -> None:
        self.filenos = filenos


class WatchMessage(ActorSystemMessage):
    """Reports file descriptors that are ready. Never sent here."""

    def __init__(self, ready: Any) -> None:
        self.ready = ready


class ValidateSource(_Fields, ActorSystemMessage):
    """Asks the source authority to check a source. Never sent here, as no sources are loaded."""

    _compared = ("sourceHash",)

    def __init__(self, sourceHash: str, sourceData: Any, sourceInfo: Any = None) -> None:
        self.sourceHash = sourceHash
        self.sourceData = sourceData
        self.sourceInfo = sourceInfo


class ValidatedSource(_Fields, ActorSystemMessage):
    """The reply of a source authority to `ValidateSource`. It has no effect here."""

    _compared = ("sourceHash",)

    def __init__(self, sourceHash: str, sourceZip: Any, sourceInfo: Any = None) -> None:
        self.sourceHash = sourceHash
        self.sourceZip = sourceZip
        self.sourceInfo = sourceInfo


class _SourceChange(_Fields, ActorSystemMessage):
    _compared = ("sourceHash", "sourceInfo")

    def __init__(self, sourceHash: str, sourceInfo: Any) -> None:
        self.sourceHash = sourceHash
        self.sourceInfo = sourceInfo


class LoadedSource(_SourceChange):
    """Reports that a source was loaded. Never sent here."""


class UnloadedSource(_SourceChange):
    """Reports that a source was unloaded. Never sent here."""


class Thespian_StatusReq(ActorSystemMessage):  # noqa: N801  # Thespian's name
    """Asks for the status of an actor. Here the system does not reply: use `holon ps`."""


class Thespian_SystemStatus(ActorSystemMessage):  # noqa: N801  # Thespian's name
    """The reply of a system to `Thespian_StatusReq`. Never sent here."""


class Thespian_ActorStatus(ActorSystemMessage):  # noqa: N801  # Thespian's name
    """The reply of an actor to `Thespian_StatusReq`. Never sent here."""


def is_internal(message: object) -> bool:
    """Return whether `ask` and `listen` hide this message from the program."""
    if isinstance(message, PoisonMessage):
        message = message.poisonMessage
    return isinstance(message, ActorSystemMessage) and not isinstance(message, PoisonMessage)

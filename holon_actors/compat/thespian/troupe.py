"""Troupes: pools of actors of one class, which grow with the work.

An actor of a decorated class becomes the manager of a troupe with the first message. The manager
forwards each message to an idle member, and the member replies to the sender directly. A member
that needs further messages to finish the work sets `self.troupe_work_in_progress = True`. The
manager sends no other work to this member until the attribute is False again.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, TypeVar

from holon_actors.compat.thespian.actor import Actor
from holon_actors.compat.thespian.address import ActorAddress
from holon_actors.compat.thespian.messages import (
    ActorExitRequest,
    ActorSystemMessage,
    ChildActorExited,
    PoisonMessage,
    WakeupMessage,
)

__all__ = ["UpdateTroupeSettings", "troupe"]

C = TypeVar("C", bound=type[Actor])

_DISMISS_AFTER = timedelta(seconds=2)  # the delay before surplus idle members are asked to exit
_DISMISS = "holon_actors.compat.thespian.troupe"  # the payload of the wakeup for that
# A message goes back to its sender once this many members have exited while handling it.
_TRIES_MAX = 2


class UpdateTroupeSettings:
    """Changes the limits of a troupe. The manager replies with the limits that apply then."""

    def __init__(self, max_count: int | None = None, idle_count: int | None = None) -> None:
        for name, count in (("max_count", max_count), ("idle_count", idle_count)):
            if count is not None and count < 1:
                raise ValueError(f"UpdateTroupeSettings({name}={count}): must be at least 1")
        self.max_count = max_count
        self.idle_count = idle_count


@dataclass(eq=False)
class _Work:
    """A message for the troupe, as the manager passes it to a member."""

    message: Any
    sender: ActorAddress
    tries: int = 0  # the number of members that have exited while handling it


class _Done:
    """A member has finished its work."""


class _Leaving:
    """A member exits between two pieces of work."""


class _Manager:
    """Gives the messages for `actor` to the members of its troupe."""

    def __init__(self, actor: Actor, max_count: int, idle_count: int) -> None:
        self._actor = actor
        self._limits = UpdateTroupeSettings(max_count, idle_count)
        self._waiting: deque[_Work] = deque()
        self._idle: list[ActorAddress] = []
        self._busy: dict[ActorAddress, _Work] = {}
        self._is_dismissal_scheduled = False

    def receive(self, message: Any, sender: ActorAddress) -> None:
        if isinstance(message, _Done):
            self._free(sender)
        elif isinstance(message, _Leaving):
            if sender in self._busy:  # the member will never handle the work that it was just sent
                self._waiting.appendleft(self._busy.pop(sender))
            self._lose(sender)
        elif isinstance(message, PoisonMessage) and isinstance(message.poisonMessage, _Work):
            work = message.poisonMessage
            self._actor.send(
                work.sender, PoisonMessage(work.message, message.details, message.error)
            )
            self._free(sender)
        elif isinstance(message, ChildActorExited):
            self._lose(message.childAddress)
        elif isinstance(message, WakeupMessage) and message.payload == _DISMISS:
            self._dismiss()
        elif isinstance(message, ActorExitRequest):
            pass  # the members are children, and exit too
        elif isinstance(message, UpdateTroupeSettings):
            self._update(message)
            self._actor.send(sender, self._limits)
        elif isinstance(message, str) and message.startswith("troupe:"):
            self._actor.send(sender, self._command(message.removeprefix("troupe:")))
        else:
            self._waiting.append(_Work(message, sender))
        self._assign()

    def _assign(self) -> None:
        """Give waiting work to idle members, and to new members up to the limit."""
        while self._waiting:
            if self._idle:
                member = self._idle.pop()
            elif len(self._busy) < (self._limits.max_count or 1):
                member = self._actor.createActor(type(self._actor))
            else:
                return
            self._busy[member] = work = self._waiting.popleft()
            self._actor.send(member, work)

    def _free(self, member: ActorAddress) -> None:
        """Note that a member is idle, and schedule a dismissal if too many members are."""
        if self._busy.pop(member, None) is None:
            return
        self._idle.append(member)
        if len(self._idle) > (self._limits.idle_count or 1) and not self._is_dismissal_scheduled:
            self._is_dismissal_scheduled = True
            self._actor.wakeupAfter(_DISMISS_AFTER, _DISMISS)

    def _dismiss(self) -> None:
        """End the members that are idle beyond the limit."""
        self._is_dismissal_scheduled = False
        while len(self._idle) > (self._limits.idle_count or 1):
            self._actor.send(self._idle.pop(0), ActorExitRequest())

    def _lose(self, member: ActorAddress) -> None:
        """Forget a member that has exited. Its work is queued again, or returned to the sender."""
        if member in self._idle:
            self._idle.remove(member)
        work = self._busy.pop(member, None)
        if work is None:
            return
        work.tries += 1
        if work.tries < _TRIES_MAX:
            self._waiting.append(work)
        else:
            reason = f"{work.tries} members of the troupe have exited while handling this message"
            self._actor.send(work.sender, PoisonMessage(work.message, reason))

    def _update(self, settings: UpdateTroupeSettings) -> None:
        self._limits = UpdateTroupeSettings(
            settings.max_count or self._limits.max_count,
            settings.idle_count or self._limits.idle_count,
        )

    def _command(self, text: str) -> str:
        """Carry out a command in the form of a string, and return the reply."""
        name, _, value = text.removeprefix("set_").partition("=")
        if text == "status?":
            return (
                f"Idle={self._limits.idle_count}, Max={self._limits.max_count}, "
                f"Busy={len(self._busy)}, Free={len(self._idle)}, Pending={len(self._waiting)}"
            )
        try:
            self._update(UpdateTroupeSettings(**{name: int(value)}))
        except (TypeError, ValueError) as error:
            return f"Error changing {name}: {error}"
        return f"Set troupe {name} to {value}"


def _is_from_outside(actor: Actor, message: Any, sender: ActorAddress) -> bool:
    """Return whether a message is neither one of the system nor from the actor itself."""
    return not (isinstance(message, ActorSystemMessage) or sender == actor.myAddress)


def troupe(max_count: int = 10, idle_count: int = 2) -> Callable[[C], C]:
    """Decorate an actor class that may handle `max_count` messages concurrently. `idle_count` is
    the number of members that stay when there is nothing to do.
    """

    def decorate(cls: C) -> C:
        handle = cls.receiveMessage

        def receiveMessage(self: Any, msg: Any, sender: ActorAddress) -> Any:
            state = vars(self)
            # An actor that gets `_Work` is a member, and has `_troupe_manager`. Any other actor
            # becomes the manager at its first message from outside, and has `_troupe`.
            if isinstance(msg, _Work):
                state["_troupe_manager"] = sender
                state["_troupe_working"] = True
                try:
                    result = handle(self, msg.message, msg.sender)
                except Exception:
                    # The message is attempted again, or else the manager frees this member.
                    state["_troupe_working"] = state["troupe_work_in_progress"] = False
                    raise
            elif "_troupe_manager" in state:
                if isinstance(msg, ActorExitRequest) and not state["_troupe_working"]:
                    self.send(state["_troupe_manager"], _Leaving())
                result = handle(self, msg, sender)
            elif "_troupe" in state or _is_from_outside(self, msg, sender):
                if "_troupe" not in state:
                    state["_troupe"] = _Manager(self, max_count, idle_count)
                return state["_troupe"].receive(msg, sender)
            else:
                return handle(self, msg, sender)
            if state["_troupe_working"] and not getattr(self, "troupe_work_in_progress", False):
                state["_troupe_working"] = False
                self.send(state["_troupe_manager"], _Done())
            return result

        cls.receiveMessage = receiveMessage  # type: ignore[method-assign]
        return cls

    return decorate

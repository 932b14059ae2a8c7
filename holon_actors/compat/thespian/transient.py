"""Actors that exit automatically: some time after their first message, or when they are idle."""

import time
from collections.abc import Callable
from datetime import timedelta
from typing import Any, TypeVar

from holon_actors.compat.thespian import messages
from holon_actors.compat.thespian.actor import Actor
from holon_actors.compat.thespian.address import ActorAddress

__all__ = ["transient", "transient_idle"]

C = TypeVar("C", bound=type[Actor])

_DELAY = timedelta(seconds=10)
# The payloads that tell these decorators' wakeups from those of the actor itself.
_LIFE = "holon_actors.compat.thespian.transient"
_IDLE = "holon_actors.compat.thespian.transient_idle"


def transient(exit_delay: timedelta | float = _DELAY) -> Callable[[C], C]:
    """Decorate an actor class that exits `exit_delay` after its first message."""

    def decorate(cls: C) -> C:
        handle = cls.receiveMessage

        def receiveMessage(self: Any, msg: Any, sender: ActorAddress) -> Any:
            if isinstance(msg, messages.WakeupMessage) and msg.payload == _LIFE:
                self.send(self.myAddress, messages.ActorExitRequest())
                return None
            if not vars(self).get("_transient"):
                self._transient = True
                self.wakeupAfter(exit_delay, _LIFE)
            return handle(self, msg, sender)

        cls.receiveMessage = receiveMessage  # type: ignore[method-assign]
        return cls

    return decorate


def transient_idle(exit_delay: timedelta | float = _DELAY) -> Callable[[C], C]:
    """Decorate an actor class that exits when no message has arrived for `exit_delay`. The time
    runs from the first message on, and messages of the system do not count.
    """
    limit_s = exit_delay.total_seconds() if isinstance(exit_delay, timedelta) else exit_delay

    def decorate(cls: C) -> C:
        handle = cls.receiveMessage

        def receiveMessage(self: Any, msg: Any, sender: ActorAddress) -> Any:
            if isinstance(msg, messages.WakeupMessage) and msg.payload == _IDLE:
                left_s = self._idle_since + limit_s - time.monotonic()
                if left_s <= 0:
                    self.send(self.myAddress, messages.ActorExitRequest())
                else:
                    self.wakeupAfter(left_s, _IDLE)
                return None
            started = "_idle_since" in vars(self)
            if not started or not isinstance(msg, messages.ActorSystemMessage):
                self._idle_since = time.monotonic()
            if not started:
                self.wakeupAfter(exit_delay, _IDLE)
            return handle(self, msg, sender)

        cls.receiveMessage = receiveMessage  # type: ignore[method-assign]
        return cls

    return decorate

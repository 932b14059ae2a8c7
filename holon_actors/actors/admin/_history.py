"""Keeps the last events of a system, for clients that attach after the events.

Events are kept as text, because a history of objects would keep messages and actors alive. Only a
limited number of events is kept per second; the others are counted.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from holon_actors.actors.admin.messages import SystemEvent, SystemEventPage
from holon_actors.actors.cluster.events import MemberEvent
from holon_actors.actors.kernel.events import (
    ActorEvent,
    ActorFailed,
    ActorRestarted,
    BlockingHandler,
    DeadLetter,
    LateAnswer,
    LinkBusy,
    LinkDown,
    LinkResponsive,
    LinkUp,
    MailboxHighWater,
    Subscription,
)
from holon_actors.util.throttle import Throttle
from holon_actors.util.user_errors import traceback_entries

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


# All events except the ends of actors, which are frequent and usually orderly.
RECORDED = (
    ActorFailed,
    ActorRestarted,
    BlockingHandler,
    DeadLetter,
    LateAnswer,
    LinkBusy,
    LinkDown,
    LinkResponsive,
    LinkUp,
    MailboxHighWater,
    MemberEvent,
)

_EVENTS_MAX = 500
_PER_SECOND = 50
_TEXT_MAX = 8_000


class EventHistory:
    """The last events of a system. `clock` returns the time in seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        # Each entry is an event's number, time, class name, actor path and text.
        self._events: deque[tuple[int, float, str, str, str]] = deque(maxlen=_EVENTS_MAX)
        self._count = 0  # The number of the newest event that was kept.
        self._throttle = Throttle(_PER_SECOND)
        self._dropped = 0  # The events that exceeded the limit per second.

    def listen(self, system: ActorSystem) -> Subscription:
        """Record the events of `system` until the returned subscription is cancelled."""
        return system.events.subscribe(RECORDED, self.note)

    def note(self, event: ActorEvent) -> None:
        """Keep an event, unless this second already has too many. Failures are always kept."""
        now = self._clock()
        # Failures are rare and important: a flood of dead letters must not displace them.
        if not self._throttle.admit(now) and not isinstance(event, ActorFailed):
            self._dropped += 1
            return
        self._count += 1
        path, text = _describe_event(event)
        kind = type(event).__name__
        # A file name may contain surrogates, which would make the whole page impossible to encode.
        text = text[:_TEXT_MAX].encode(errors="backslashreplace").decode()
        self._events.append((self._count, now, kind, path, text))

    def page(self, after: int) -> SystemEventPage:
        """Return the events numbered above `after`, oldest first."""
        now = self._clock()
        events = [
            SystemEvent(number, max(0.0, now - then), kind, path, text)
            for number, then, kind, path, text in self._events
            if number > after
        ]
        return SystemEventPage(events, self._dropped)

    def last_failure(self, path: str) -> str:
        """Return the text of the last failure of the actor at `path`, or ""."""
        for _, _, kind, where, text in reversed(self._events):
            if kind == ActorFailed.__name__ and where == path:
                return text
        return ""


def _describe_event(event: ActorEvent) -> tuple[str, str]:
    """Return the path and a description of an event, which names message types but no contents."""
    match event:
        case ActorFailed(ref=ref, error=error, message=message, directive=directive):
            during = "" if message is None else f" handling {type(message).__name__}"
            trace = "".join(traceback_entries(error, error.__traceback__))
            return ref.path, f"{directive.value}{during}: {trace.rstrip()}"
        case ActorRestarted(ref=ref, error=error, restarts=restarts):
            return ref.path, f"restart {restarts} after {type(error).__name__}"
        case BlockingHandler(ref=ref, message_type=kind, seconds=seconds):
            return ref.path, f"blocked the loop for {seconds:.3f} s handling {kind}"
        case DeadLetter(message=message, recipient=recipient, reason=reason):
            return recipient.path, f"{type(message).__name__}: {reason}"
        case LateAnswer(ref=ref, message=message):
            return ref.path, f"reply to {type(message).__name__}"
        case MailboxHighWater(ref=ref, depth=depth):
            return ref.path, f"{depth} unread messages"
        case LinkUp(node=node) | LinkBusy(node=node) | LinkResponsive(node=node):
            return "", f"{node}"
        case LinkDown(node=node, reason=reason):
            return "", f"{node}: {reason}"
        case MemberEvent(member=member):
            return "", f"{member}"
    return "", ""

"""State that few actors need at any time, kept outside of the cell to make an idle actor small."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.envelopes import Envelope
from holon_actors.actors.kernel.signals import Signal, Terminated

if TYPE_CHECKING:
    import asyncio

    from holon_actors.actors.kernel._cell import Cell
    from holon_actors.actors.kernel.reply import DeferredReply
    from holon_actors.actors.kernel.timers import Cancellable, ReceiveTimer

__all__ = ["Rare"]

# The number of marks of arrival that are kept. If there are more, every other one is removed.
_MARKS = 64


class Rare:
    """The rarely needed state of a cell. Dictionaries with None as values are ordered sets."""

    __slots__ = (
        "behaviours",
        "childless",
        "deferred",
        "ended",
        "error",
        "escalated",
        "group_past",
        "groups",
        "marks",
        "past",
        "pipes",
        "receive_timeout",
        "restarts",
        "senders",
        "shutdown_s",
        "shutdown_timer",
        "signals",
        "stash",
        "step",
        "temporary",
        "timers",
        "watchers",
        "watching",
    )

    def __init__(self) -> None:
        # Messages
        # The handlers before each `become`, the latest last.
        self.behaviours: list[Callable[[Any, Any], Any] | None] = []
        self.stash: list[Envelope] = []
        self.signals: deque[Envelope] | None = None
        self.senders: list[asyncio.Future[None]] = []  # waiting in `send`, first come first served
        self.deferred: dict[DeferredReply, None] = {}
        # The number of the newest message at a time, and the time, see `arrival`.
        self.marks: list[tuple[int, float]] = []
        # Timers and outside work, cancelled when the instance ends
        self.timers: dict[Cancellable, None] = {}
        self.pipes: dict[asyncio.Task[Any], None] = {}
        self.receive_timeout: ReceiveTimer | None = None
        # Actors that are notified of this actor's end, and actors whose end it is notified of
        self.watchers: dict[Cell, None] = {}
        self.watching: dict[Any, None] = {}
        self.groups: dict[str, None] = {}
        # Lifecycle
        # The step that is due when CONTROL is set, unless the actor is to stop.
        self.step: Callable[[], None] | None = None
        self.error: BaseException | None = None  # the failure that ended the actor
        self.restarts = 0
        self.past: tuple[float, ...] = ()  # times of this actor's restarts, within the window
        # Times of the children's restarts, for strategies that count the group.
        self.group_past: tuple[float, ...] = ()
        self.temporary = False  # never restarted, whatever the strategy decides
        self.escalated = False  # failed, and its parent fails for it
        self.shutdown_s: float | None = None  # time that a stop may take before the actor is killed
        self.shutdown_timer: asyncio.TimerHandle | None = None
        self.childless: asyncio.Future[None] | None = None  # resolved when the last child has ended
        self.ended: list[asyncio.Future[None]] = []  # resolved when this actor has ended

    def note_arrivals(self, gone: int, latest: int, now: float) -> None:
        """Record at time `now` that the newest message has number `latest`, and that all messages
        up to number `gone` have left the queue.
        """
        marks = self.marks
        while marks and marks[0][0] <= gone:
            del marks[0]
        if not marks or latest > marks[-1][0]:
            marks.append((latest, now))
        if len(marks) > _MARKS:
            del marks[1::2]

    def arrival(self, number: int) -> float | None:
        """Return the time of the first mark that covers message `number`, or None. The message
        arrived by that time, and after the mark before.
        """
        return next((came for latest, came in self.marks if latest >= number), None)

    def expects(self, signal: Signal) -> bool:
        """Return whether a signal is still wanted. A `Terminated` is not, if the actor no longer
        watches its sender.
        """
        if not isinstance(signal, Terminated):
            return True
        return self.watching.pop(signal.ref, self) is None

"""State that few actors need at any time, kept outside of the cell to make an idle actor small.

`Rare` has the messages and the work of an actor, and three records that one module each writes:
`LifecycleRecord` (`_lifecycle`), `OrderRecord` (`_ordering`) and `LimitRecord` (`_shutdown_limit`).
Other modules of the kernel may read them.
"""

from __future__ import annotations

import enum
import math
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.mailbox import Envelope
from holon_actors.actors.kernel.signals import Signal, Terminated

if TYPE_CHECKING:
    import asyncio

    from holon_actors.actors.kernel._cell import Cell
    from holon_actors.actors.kernel._ordering import OrderedRestart
    from holon_actors.actors.kernel.actor import Cancellable, ReceiveTimer
    from holon_actors.actors.kernel.events import Subscription
    from holon_actors.actors.kernel.reply import DeferredReply
    from holon_actors.actors.kernel.supervision import Strategy


START_TIMEOUT_S = 10.0

# The number of marks of arrival that are kept. If there are more, every other one is removed.
_MARKS = 64


class Phase(enum.Enum):
    """How far a restart has come with the old instance."""

    ACTIVE = "active"
    RETIRING = "retiring"  # its handler, its `restarting` hook or its children are awaited
    RETIRED = "retired"  # there is no instance, and the next one waits for its turn


class LifecycleRecord:
    """The failures, restarts and due steps of an actor."""

    __slots__ = (
        "cause",
        "ended",
        "error",
        "escalated",
        "escalated_children",
        "generation",
        "group_past",
        "is_new",
        "own_strategy",
        "past",
        "phase",
        "restarts",
        "steps",
        "stops_children",
        "temporary",
    )

    def __init__(self) -> None:
        # The steps that are due, in order, when CONTROL is set. A stop replaces them.
        self.steps: tuple[Callable[[], None], ...] = ()
        self.phase = Phase.ACTIVE
        self.is_new = False  # it has not had an instance yet
        self.generation = 0  # the number of instances that were replaced
        self.cause: tuple[BaseException, Any] | None = None  # the error, and the failed message
        self.error: BaseException | None = None  # the failure that ended the actor
        self.restarts = 0
        self.past: tuple[float, ...] = ()  # times of this actor's restarts, within the window
        # Times of the children's restarts, for strategies that count the group.
        self.group_past: tuple[float, ...] = ()
        self.own_strategy: Strategy | None = None  # applies instead of the parent's
        self.temporary = False  # never restarted, whatever the strategy decides
        self.escalated = False  # failed, and its parent fails for it
        self.escalated_children: tuple[Cell, ...] = ()
        self.stops_children = False  # its step waits until they have stopped
        self.ended: tuple[asyncio.Future[None], ...] = ()  # resolved when this actor has ended


class OrderRecord:
    """The place of an actor in the ordered starts and restarts of its siblings."""

    __slots__ = (
        "is_start_overdue",
        "observers",
        "position",
        "restart",
        "start_timeout_s",
    )

    def __init__(self) -> None:
        self.restart: OrderedRestart | None = None  # until the new instance is to start
        self.is_start_overdue = False  # later siblings no longer wait until it is ready
        self.position = math.inf  # among the children of a `Supervisor`
        self.start_timeout_s = START_TIMEOUT_S  # for each of its children
        self.observers: tuple[asyncio.Future[None], ...] = ()  # resolved at its next change

    def notify_observers(self) -> None:
        """Wake the ordered restarts that wait for this actor."""
        observers, self.observers = self.observers, ()
        for observer in observers:
            if not observer.done():
                observer.set_result(None)


class LimitRecord:
    """The time limit of a stop or a restart."""

    __slots__ = (
        "cancelled",
        "has_abandoned_code",
        "is_lifted",
        "is_overdue",
        "shutdown_s",
        "shutdown_timer",
    )

    def __init__(self) -> None:
        self.shutdown_s: float | None = None  # of its `Child`
        self.shutdown_timer: asyncio.TimerHandle | None = None
        self.is_lifted = False  # only `ref.stop()` waits for the actor, so the timer only warns
        self.is_overdue = False
        self.cancelled: object = None  # the task that was cancelled so that it can stop or restart
        self.has_abandoned_code = False  # a handler or hook of this instance may still be running


class Rare:
    """The rarely needed state of a cell. Dictionaries with None as values are ordered sets."""

    __slots__ = (
        "behaviours",
        "deferred",
        "groups",
        "lifecycle",
        "limit",
        "marks",
        "order",
        "pipes",
        "receive_timeout",
        "senders",
        "signals",
        "stash",
        "subscriptions",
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
        # Those of which the actor is the owner or the listener. True: they end with the instance.
        self.subscriptions: dict[Subscription, bool] | None = None
        # Actors that are notified of this actor's end, and actors whose end it is notified of
        self.watchers: dict[Cell, None] = {}
        self.watching: dict[Any, None] = {}
        self.groups: dict[str, None] = {}
        self.lifecycle = LifecycleRecord()
        self.order = OrderRecord()
        self.limit = LimitRecord()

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

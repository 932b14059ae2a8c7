"""State that few actors need at any time, kept outside of the cell to make an idle actor small.

`Rare` has the messages and the work of an actor, and three records that one module each writes:
`LifecycleRecord` (`transitions`), `OrderRecord` (`ordering`) and `LimitRecord` (`shutdown_limit`).
Other modules of the kernel may read them.
"""

from __future__ import annotations

import enum
import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.mailbox import Envelope
from holon_actors.actors.kernel.signals import Signal, Terminated

if TYPE_CHECKING:
    import asyncio

    from holon_actors.actors.kernel.actor import Cancellable, ReceiveTimer
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.events import Subscription
    from holon_actors.actors.kernel.lifecycle.ordering import OrderedRestart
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


@dataclass(slots=True, eq=False, repr=False)
class LifecycleRecord:
    """The failures, restarts and due steps of an actor."""

    # The steps that are due, in order, when CONTROL is set. A stop replaces them.
    steps: tuple[Callable[[], None], ...] = ()
    phase: Phase = Phase.ACTIVE
    is_new: bool = False  # it has not had an instance yet
    generation: int = 0  # the number of instances that were replaced
    cause: tuple[BaseException, Any] | None = None  # the error, and the failed message
    error: BaseException | None = None  # the failure that ended the actor
    restarts: int = 0
    past: tuple[float, ...] = ()  # times of this actor's restarts, within the window
    # Times of the children's restarts, for strategies that count the group.
    group_past: tuple[float, ...] = ()
    own_strategy: Strategy | None = None  # applies instead of the parent's
    temporary: bool = False  # never restarted, whatever the strategy decides
    escalated: bool = False  # failed, and its parent fails for it
    escalated_children: tuple[Cell, ...] = ()
    stops_children: bool = False  # its step waits until they have stopped
    ended: tuple[asyncio.Future[None], ...] = ()  # resolved when this actor has ended


@dataclass(slots=True, eq=False, repr=False)
class OrderRecord:
    """The place of an actor in the ordered starts and restarts of its siblings."""

    restart: OrderedRestart | None = None  # until the new instance is to start
    is_start_overdue: bool = False  # later siblings no longer wait until it is ready
    position: float = math.inf  # among the children of a `Supervisor`
    start_timeout_s: float = START_TIMEOUT_S  # for each of its children
    observers: tuple[asyncio.Future[None], ...] = ()  # resolved at its next change

    def notify_observers(self) -> None:
        """Wake the ordered restarts that wait for this actor."""
        observers, self.observers = self.observers, ()
        for observer in observers:
            if not observer.done():
                observer.set_result(None)


@dataclass(slots=True, eq=False, repr=False)
class LimitRecord:
    """The time limit of a stop or a restart."""

    shutdown_s: float | None = None  # of its `Child`
    shutdown_timer: asyncio.TimerHandle | None = None
    is_lifted: bool = False  # only `ref.stop()` waits for the actor, so the timer only warns
    is_overdue: bool = False
    cancelled: object = None  # the task that was cancelled so that it can stop or restart
    has_abandoned_code: bool = False  # a handler or hook of this instance may still be running


@dataclass(slots=True, eq=False, repr=False)
class Rare:
    """The rarely needed state of a cell. Dictionaries with None as values are ordered sets."""

    # Messages
    # The handlers before each `become`, the latest last.
    behaviours: list[Callable[[Any, Any], Any] | None] = field(default_factory=list)
    stash: list[Envelope] = field(default_factory=list)
    signals: deque[Envelope] | None = None
    # Waiting in `send`, first come first served.
    senders: list[asyncio.Future[None]] = field(default_factory=list)
    deferred: dict[DeferredReply, None] = field(default_factory=dict)
    # The number of the newest message at a time, and the time, see `arrival`.
    marks: list[tuple[int, float]] = field(default_factory=list)
    # Timers and outside work, cancelled when the instance ends
    timers: dict[Cancellable, None] = field(default_factory=dict)
    pipes: dict[asyncio.Task[Any], None] = field(default_factory=dict)
    receive_timeout: ReceiveTimer | None = None
    # Those of which the actor is the owner or the listener. True: they end with the instance.
    subscriptions: dict[Subscription, bool] | None = None
    # Actors that are notified of this actor's end, and actors whose end it is notified of
    watchers: dict[Cell, None] = field(default_factory=dict)
    watching: dict[Any, None] = field(default_factory=dict)
    groups: dict[str, None] = field(default_factory=dict)
    lifecycle: LifecycleRecord = field(default_factory=LifecycleRecord)
    order: OrderRecord = field(default_factory=OrderRecord)
    limit: LimitRecord = field(default_factory=LimitRecord)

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

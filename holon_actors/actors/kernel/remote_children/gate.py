"""Watches the mailbox of one actor while its subtree prepares to move.

A `Gate` takes the place of the actor's queue, and passes all calls on to that queue. It remembers
the cause of each message, and may hold back those that would start new work. `subtree_work.py`
decides about both, and explains *rounds* and *background* messages.

A *cell* is the kernel's object for one actor. `mailbox.py` describes the *items* of a queue.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from holon_actors.actors.kernel.mailbox import (
    QueueBase,
    capacity_of,
    copy_of,
    extract,
    in_any_order,
    is_marker,
    is_pooled,
    is_timer_message,
    opened,
    put_marker,
    put_own,
)
from holon_actors.actors.kernel.running import Cause, current_cause
from holon_actors.actors.kernel.signals import Drained

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.remote_children.subtree_work import SubtreeWork

BACKGROUND = Cause(0, round=math.inf)


class _Arrival(NamedTuple):
    item: Any
    cause: Cause


class Gate(QueueBase):
    """The queue of `cell`, until `remove`. The actor's current code belongs to `first_round`."""

    def __init__(self, cell: Cell, work: SubtreeWork, first_round: float) -> None:
        self.cell = cell
        self.held: list[Any] = []  # The background items that are held back, oldest first.
        self.first_cause = Cause(id(cell), first_round)
        self.cause = self.first_cause  # The cause of the current or latest handler.
        self.created_at = cell.system.clock()
        self.awaited_since: float | None = None  # When the move first waited for this actor.
        self._work = work
        self._arrivals: dict[int, _Arrival] = {}  # By the id of the item.
        self._asks: dict[int, _Arrival] = {}  # The asks that were taken, by the id of the future.
        self._is_removed = False
        self._lock = threading.RLock()  # Any thread may send a message.
        self._queue = cell.ensure_queue()
        self.capacity = capacity_of(self._queue)
        self.waits = cell.has_backpressure
        self.reorders = isinstance(self._queue, QueueBase) and self._queue.reorders
        cell.replace_queue(self, gate=self)

    def remove(self) -> None:
        """Give the actor the held items and its own queue."""
        self._is_removed = True
        self.release()
        # Two moves may overlap, and then the gate of one wraps that of the other.
        queue = self.cell._queue
        while isinstance(queue, Gate) and queue._is_removed:
            queue = queue._queue
        self.cell.replace_queue(queue, gate=queue if isinstance(queue, Gate) else None)

    # --- causes ---

    def cause_of(self, item: Any) -> Cause:
        """Return the cause of an unread or stashed item."""
        arrival = self._arrivals.get(id(item))
        return self._work.cause_of_earlier(self, item) if arrival is None else arrival.cause

    def asks_after(self, last_round: int) -> set[int]:
        """Return the ids of the futures of the handled asks that belong to later rounds."""
        return {key for key, ask in self._asks.copy().items() if ask.cause.round > last_round}

    def owes_reply_of(self, round_: float) -> bool:
        """Return whether a handled ask of this round has no reply yet."""
        return any(ask.cause.round == round_ for ask in self._asks.copy().values())

    def forget_handled(self) -> None:
        """Free the items that are handled, and answered if they are asks."""
        cell = self.cell
        with self._lock:
            items = (
                *in_any_order(self._queue),
                cell.current_item,
                *cell.list_stashed(),
                *self.held,
            )
            for key in self._arrivals.keys() - map(id, items):
                del self._arrivals[key]
        for key, ask in self._asks.copy().items():
            reply = ask.item[2]
            if reply.done():
                del self._asks[key]

    def note_child(self, child: Cell) -> None:
        """Watch an actor that this one has just spawned."""
        if isinstance(self._queue, Gate):
            self._queue.note_child(child)
        if not self._is_removed:
            self._work.add_spawned(child)

    @property
    def next_round(self) -> int:
        """The round that waits for the work which a background message starts now."""
        return self._work.round + 1

    # --- holding back ---

    def hold_unread(self) -> None:
        """Hold back the background items that are in the queue already."""
        is_read_by_thread = self.cell.runs_elsewhere and self.cell.is_busy
        # A marker must stay behind all earlier messages.
        if not is_read_by_thread and not any(map(is_marker, in_any_order(self._queue))):
            with self._lock:
                self.held[:0] = extract(self._queue, self._may_hold)

    def release(self) -> None:
        """Give the actor all held items."""
        with self._lock:
            items, self.held = self.held, []
            self._put_back(items)

    def release_tells(self) -> None:
        """Give the actor the held items that `split_tells` allows."""
        with self._lock:
            tells, self.held = split_tells(self.held)
            self._put_back(tells)

    def reject_held(self) -> None:
        """Fail the held asks and make the held tells dead letters, as the actor is to end."""
        with self._lock:
            items, self.held = self.held, []
        self._reject(items)

    def _reject(self, items: list[Any]) -> None:
        self.cell.reject_items(item for item in items if not is_timer_message(item))

    def _put_back(self, items: list[Any]) -> None:
        if self.cell.has_stopped:
            self._reject(items)
        elif items:
            for item in items:
                put_own(self._queue, item)  # The item was accepted, so no capacity applies.
            self.cell._schedule()

    def _may_hold(self, item: Any) -> bool:
        return self.cause_of(item) is BACKGROUND and not is_pooled(item)

    def _admit(self, item: Any) -> bool:
        """Record the cause of a new item. Return False if the item is held back."""
        if self._is_removed:
            return True
        self._arrivals[id(item)] = _Arrival(item, self._work.cause_of_new(self, item))
        if self._work.round == 1 or not self._may_hold(item):
            return True
        if self.capacity is not None and len(self.held) + len(self) >= self.capacity:
            self.release()  # A full mailbox must still reject its senders, or make them wait.
            return True
        self.held.append(item)
        return False

    # --- the methods of a queue ---

    def append(self, item: Any, /) -> Any:
        # Unlike a bare message, an envelope has an id of its own.
        envelope = item if type(item) is tuple else opened(item)
        with self._lock:
            return self._queue.append(envelope) if self._admit(envelope) else None

    def append_own(self, item: Any, /) -> None:
        with self._lock:
            if self._admit(item):
                put_own(self._queue, item)

    def mark(self, marker: Any, /, *, last: bool) -> Any:
        sender = marker[1]
        held_senders = [held_sender for _, held_sender, _ in map(opened, self.held)]
        if last or sender in held_senders:
            self.release()  # A stop or a `Terminated` must not overtake those messages.
        return put_marker(self._queue, marker, last=last)

    def popleft(self) -> Any:
        item = self._queue.popleft()
        if self.cell.is_alive and not self._is_removed:
            # The kernel takes an item in the context in which it then calls the handler.
            self.cause = self._cause_of_handler(item)
            current_cause.set(self.cause)
            reply = opened(item)[2]
            if reply is not None:
                self._asks[id(reply)] = _Arrival(item, self.cause)
        return item

    def _cause_of_handler(self, item: Any) -> Cause:
        if self.cell._has_taken_from_home():
            # No other instance gets this message, so it must finish.
            return Cause(id(self.cell), self._work.round_of_home)
        of_item = self.cause_of(item)
        repeats_since = of_item.repeats_since
        if repeats_since is not None:
            repeats_since = min(repeats_since, self.cell.system.clock())
        first_round = min(of_item.round, self.next_round)
        return Cause(id(self.cell), first_round, repeats_since=repeats_since)

    def extendleft(self, items: Iterable[Any], /) -> None:
        self._queue.extendleft(items)

    def extract(self, is_wanted: Callable[[Any], bool], /) -> list[Any]:
        return extract(self._queue, is_wanted)

    def __len__(self) -> int:
        return len(self._queue)

    def __iter__(self) -> Iterator[Any]:
        return iter(copy_of(self._queue))

    @property
    def taken(self) -> int | None:
        return self._queue.taken if isinstance(self._queue, QueueBase) else None

    def first_arrival(self) -> int:
        return cast("QueueBase", self._queue).first_arrival()


def split_tells(items: list[Any]) -> tuple[list[Any], list[Any]]:
    """Return the tells that follow no ask of their own sender, and then all other items.

    Messages without a sender may all come from the same code, so they count as those of one sender.
    """
    tells: list[Any] = []
    others: list[Any] = []
    askers = set()
    for index, item in enumerate(items):
        message, sender, reply = opened(item)
        if isinstance(message, Drained):
            return tells, others + items[index:]
        if reply is not None:
            askers.add(sender)
        if sender in askers:
            others.append(item)
        else:
            tells.append(item)
    return tells, others

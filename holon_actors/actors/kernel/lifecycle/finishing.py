"""Lets a guest finish the work that it has begun, before it moves to another host.

A *guest* is an actor that runs here, but that another node, its *home*, has spawned. Its *open
work* is the deferred replies and the pipes of itself and its descendants. The descendants also get
to handle the messages that they have at the first check, because their mailboxes end with them.

The guest must go on handling messages meanwhile, such as the results of its pipes. So only those
that would start new work are *held back*: the messages from home, and those of timers while no
reply is owed.

A deferred reply may depend on a message from home, and nothing marks such a message. So if replies
are owed, and nothing has run or replied for `STALL_S`, the guest gets home's messages again, in
their order.

The open work is checked periodically and between two messages, which costs other actors nothing.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.flags import WAITING
from holon_actors.actors.kernel.inspection.backlog import unread_items, walk
from holon_actors.actors.kernel.lifecycle import transitions
from holon_actors.actors.kernel.lifecycle.shutdown_limit import (
    cancel_task,
    declared_s,
    note_cancelled_work,
)
from holon_actors.actors.kernel.mailbox import is_own_message, opened
from holon_actors.actors.kernel.signals import PipeFailed

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.cells.guest_cell import GuestCell

STALL_S = 1.0
_CHECK_S = 0.02


class Finishing:
    """Pauses a guest as soon as it has no open work, and then calls `on_finished`.

    After `limit_s` it does so in any case, and cancels the current handler.
    """

    def __init__(self, cell: GuestCell, limit_s: float, on_finished: Callable[[], None]) -> None:
        self.held: list[Any] = []  # The items that are held back, oldest first.
        self._cell = cell
        self._on_finished = on_finished
        self._is_over = False
        self._began_at = cell.system.clock()
        self._owed = 0  # The number of deferred replies at the last check.
        self._progressed_at = self._began_at
        self._has_stalled = False
        # For each descendant, how many messages it had received in all at the first check.
        self._received: dict[Cell, int] | None = None
        self._next_check: asyncio.TimerHandle | None = None
        self._expiry: asyncio.TimerHandle | None = None
        if limit_s != math.inf:
            self._expiry = cell.system.loop.call_later(limit_s, self._expire, limit_s)
        self.check_soon()

    def check_soon(self) -> None:
        """Check the open work before the guest takes its next message."""
        if not self._is_over:
            transitions.due(self._cell, self._check)

    def close(self) -> None:
        """Give the guest the held items, and let it continue unless it is ending."""
        cell = self._cell
        self._stop_checking()
        if not cell.is_ending and not cell.is_retired:
            cell._flags &= ~WAITING
        self._release()

    def _check(self) -> None:
        if self._is_over:
            return
        cell = self._cell
        now = cell.system.clock()
        self.held[:0] = cell.take_unread_of_home()
        awaited = [actor for actor in walk(cell) if self._has_time_left(actor, now)]
        owed = sum(actor._owed_replies() for actor in awaited)
        is_working = self._has_backlog(awaited) or any(map(_awaits_pipe, awaited))
        if not owed and not is_working:
            self._finish()
            return

        if is_working or owed < self._owed:
            self._progressed_at = now
        elif now - self._progressed_at >= STALL_S:
            self._has_stalled = True
        self._owed = owed
        if self._has_stalled and not is_working:
            self._release()
        if self._next_check is not None:
            self._next_check.cancel()
        self._next_check = cell.system.loop.call_later(_CHECK_S, self.check_soon)

    def _has_backlog(self, actors: list[Cell]) -> bool:
        """Return whether a descendant has not handled all that it had at the first check."""
        loaded = [actor for actor in actors if actor is not self._cell and actor.load]
        if self._received is None:
            self._received = {actor: actor.processed + actor.depth for actor in loaded}
        for actor in loaded:
            in_progress = actor.load - actor.depth
            if actor.processed - in_progress < self._received.get(actor, 0):
                return True
        return False

    def _has_time_left(self, actor: Cell, now: float) -> bool:
        """Return False for a descendant that has used up a `shutdown` of its own."""
        if actor is self._cell:
            return True
        limit_s = declared_s(actor)
        return limit_s is None or now - self._began_at < limit_s

    def _release(self) -> None:
        self._cell.inbox.extend(self.held)
        self.held.clear()
        self._cell._reschedule()

    def _expire(self, limit_s: float) -> None:
        cell = self._cell
        is_handling = cell.current_item is not None and cell.task is not None
        if is_handling or has_open_work(cell):
            problem = f"has not finished within {limit_s:g} s: its work is cancelled"
            cell.system._log.stop_overdue(cell, f"{problem}; `shutdown=` sets this time")
            note_cancelled_work(cell)
        self._finish()
        if is_handling:
            cancel_task(cell)

    def _finish(self) -> None:
        self._stop_checking()
        self._cell._flags |= WAITING
        self._on_finished()

    def _stop_checking(self) -> None:
        self._is_over = True
        for timer in (self._next_check, self._expiry):
            if timer is not None:
                timer.cancel()


def has_open_work(root: Cell) -> bool:
    """Return whether an actor or a descendant owes a deferred reply, or waits for a pipe."""
    return any(cell._owed_replies() or _awaits_pipe(cell) for cell in walk(root))


def _awaits_pipe(cell: Cell) -> bool:
    """Return whether a pipe of a handler runs, or the outcome of a pipe is unread."""
    return cell._has_handler_pipes() or any(map(_is_outcome_of_pipe, unread_items(cell)))


def _is_outcome_of_pipe(item: Any) -> bool:
    if is_own_message(item):
        *_, source = item
        return not source.is_timer
    return isinstance(opened(item)[0], PipeFailed)

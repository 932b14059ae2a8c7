"""Lets an actor and its descendants finish the work that they have begun, before a move.

`SubtreeWork` knows what is left of that work. This module checks it periodically and between two
messages, pauses the actor at the end, and releases held messages if the work seems to need them.

A *guest* is an actor that runs here, but that another node, its *home*, has spawned. The messages
from home would start new work, so they are *held back* for the next instance. So are those of the
guest's timers while it owes no reply.

A deferred reply may depend on a held message, and nothing marks such a message. So if the work only
waits, the actor first gets the tells, which may be answers. It gets the asks only if that does not
help, because each of them may add another deferred reply.

The work of descendants may be endless. While a move waits only for that, the guest goes on taking
asks. It takes the next ones when the work of the last has ended, so that no backlog can grow.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.flags import WAITING
from holon_actors.actors.kernel.inspection.backlog import walk
from holon_actors.actors.kernel.mailbox import opened
from holon_actors.actors.kernel.remote_children.gate import split_tells
from holon_actors.actors.kernel.remote_children.subtree_work import MEANWHILE, OpenWork, SubtreeWork

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.remote_children.guest_cell import GuestCell

_CHECK_S = 0.02
# The times without progress after which held messages are released.
_TELLS_AFTER_S = 0.5
_ASKS_AFTER_S = 1.0
_ALL_AFTER_S = 3.0  # This is less than the default timeout of an ask.
_RESERVE_S = 1.0  # A guest takes no ask that may end later than this before its time is up.
_HELD_MAX = 10_000  # The most messages that a guest fetches from home in search of an answer.


class Finishing:
    """Pauses an actor as soon as it has no open work, and then calls `on_finished`.

    After `limit_s` it does so in any case.
    """

    def __init__(self, cell: Cell, limit_s: float, on_finished: Callable[[], None]) -> None:
        self.work = SubtreeWork(cell)
        self._cell = cell
        self._on_finished = on_finished
        self.is_over = False
        self.needs_message = False  # True while an actor of the subtree only waits for a message.
        self._processed = 0  # The messages that the subtree had taken at the last check.
        self._processed_at = cell.system.clock()
        self._next_check: asyncio.TimerHandle | None = None
        self._expiry: asyncio.TimerHandle | None = None
        if limit_s != math.inf:
            self._expiry = cell.system.loop.call_later(limit_s, self._expire, limit_s)
        self.check_soon()

    def check_soon(self) -> None:
        """Check the open work before the actor takes its next message."""
        if not self.is_over:
            self._cell.lifecycle.take_when_free(self._check)

    def close(self) -> None:
        """Give the actor the held items, and let it continue unless its instance ends."""
        cell = self._cell
        self._stop_checking()
        is_ending = not cell.keeps_instance
        if not is_ending:
            cell.unpause(WAITING, reschedules=False)
        self.work.close(is_ending=is_ending)
        cell._reschedule()

    def _check(self) -> None:
        if self.is_over:
            return
        open_work = self._open_work()
        self.needs_message = open_work is not None and bool(open_work.waiting_gates)
        if open_work is None:
            self._finish()
            return
        self._release_needed(open_work, self._cell.system.clock())
        if self._next_check is not None:
            self._next_check.cancel()
        self._next_check = self._cell.system.loop.call_later(_CHECK_S, self.check_soon)

    def _open_work(self) -> OpenWork | None:
        return self.work.advance()

    def _release_needed(self, open_work: OpenWork, now: float) -> None:
        """Release the held messages on which the open work may depend."""
        gates = self.work.gates
        processed = sum(gate.cell.processed for gate in gates)
        if processed != self._processed:
            self._processed = processed
            self._processed_at = now
        is_stalled = not open_work.is_running and now - self._processed_at >= _TELLS_AFTER_S
        for gate in gates:
            if not gate.held or gate.cell.load:
                continue
            if now - self._processed_at >= _ALL_AFTER_S:
                gate.release()
            elif gate in open_work.waiting_gates or is_stalled:
                gate.release_tells()

    def _expire(self, limit_s: float) -> None:
        if self.work.has_open_work():
            self._cancel_work(limit_s)
        self._finish()

    def _cancel_work(self, limit_s: float) -> None:
        cell = self._cell
        problem = f"has not finished within {limit_s:g} s: its work is cancelled"
        cell.limit.warn(f"{problem}; `shutdown=` sets this time")
        cell.limit.note_cancelled_work()

    def _finish(self) -> None:
        self._stop_checking()
        self._cell.pause(WAITING)
        self._on_finished()

    def _stop_checking(self) -> None:
        self.is_over = True
        for timer in (self._next_check, self._expiry):
            if timer is not None:
                timer.cancel()


class GuestFinishing(Finishing):
    """Also holds back the messages from home, and cancels the current handler at the limit."""

    _cell: GuestCell

    def __init__(self, cell: GuestCell, limit_s: float, on_finished: Callable[[], None]) -> None:
        self.held: list[Any] = []  # The items of home and of timers, in the order of each sender.
        self._set_aside: set[int] = set()  # The held messages that no longer fill home's window.
        self._waiting: dict[int, object] = {}  # `OpenWork.waiting` at the last check.
        self._progressed_at = cell.system.clock()
        self._needs_tells = False
        self._needs_asks = False
        self._got_only_tells = False  # Whether the latest release has left the asks out.
        self._has_anonymous_asks = False
        self._asks_after_s = _ASKS_AFTER_S
        now = cell.system.clock()
        self._deadline = min(now + limit_s, cell.home.leaves_at)
        # When the guest last had no request, and the longest time that one has taken.
        self._free_at = cell.inbox.began if cell.inbox.current else now
        self._longest_request_s = 0.0
        super().__init__(cell, limit_s, on_finished)

    def close(self) -> None:
        self._release(self.held, keep=[])
        super().close()

    def _open_work(self) -> OpenWork | None:
        self.work.round_of_home = 1
        self.held[:0] = self._cell.take_unread_of_home()
        if any(gate.cell.node is not None for gate in self.work.gates):
            # A descendant on another node reaches the guest through home.
            self._fetch_more()
            is_descendant = self.work.is_descendant
            of_descendants = [item for item in self.held if is_descendant(item[1])]
            of_others = [item for item in self.held if not is_descendant(item[1])]
            self._release(of_descendants, keep=of_others)
        return super()._open_work()

    def _release_needed(self, open_work: OpenWork, now: float) -> None:
        super()._release_needed(open_work, now)
        self._note_progress(open_work, now)
        if not self._needs_tells or not self._is_waiting(open_work):
            if self.work.round == 1 and open_work.is_running:
                self._answer_meanwhile(now)
            return
        self._fetch_more()
        tells, others = split_tells(self.held)
        # While asks are needed, the two kinds of release alternate, to see if tells alone help.
        are_asks_due = self._needs_asks and not open_work.is_running
        if self._may_answer(tells, others) and not (are_asks_due and self._got_only_tells):
            self._got_only_tells = True
            self._release(tells, keep=others)
        elif are_asks_due and self.held:
            self._got_only_tells = False
            self._release(self.held, keep=[])

    def _answer_meanwhile(self, now: float) -> None:
        """Release the held asks if only descendants are busy, and there is time to answer them."""
        if self.work.root_has_requests():
            return
        if self.work.has_work_of(MEANWHILE):
            if self._cell._owed_replies() and now - self._free_at >= _TELLS_AFTER_S:
                self._fetch_more()
                tells, others = split_tells(self.held)
                self.work.round_of_home = MEANWHILE
                self._release(tells, keep=others)
            return
        self._longest_request_s = max(self._longest_request_s, now - self._free_at)
        self._free_at = now
        if now + 2 * self._longest_request_s + _RESERVE_S >= self._deadline:
            return
        self._fetch_more()
        # The tells before an ask go with it, to keep the order of each sender.
        for count in range(len(self.held), 0, -1):
            _, _, reply = opened(self.held[count - 1])
            if reply is not None:
                self.work.round_of_home = MEANWHILE
                self._release(self.held[:count], keep=self.held[count:])
                return

    def _may_answer(self, tells: list[Any], others: list[Any]) -> bool:
        """Return whether the guest may get its answers from such tells, without the other items."""
        if any(sender is None for _, sender, _ in map(opened, others)):
            self._has_anonymous_asks = True
        if self._has_anonymous_asks:  # The next tell without a sender would wait behind those.
            return any(sender is not None for _, sender, _ in map(opened, tells))
        return bool(tells)

    def _is_waiting(self, open_work: OpenWork) -> bool:
        """Return whether only a message can advance the guest, or else the whole subtree."""
        is_guest_waiting = any(gate.cell is self._cell for gate in open_work.waiting_gates)
        return is_guest_waiting or not open_work.is_running

    def _note_progress(self, open_work: OpenWork, now: float) -> None:
        """Work out which of home's messages the open work needs."""
        has_replied = not self._waiting.keys() <= open_work.waiting.keys()
        self._waiting = open_work.waiting
        if has_replied or not (self._needs_tells or self._is_waiting(open_work)):
            self._progressed_at = now
        if has_replied and self._got_only_tells:
            self._needs_asks = False
            self._asks_after_s = _ALL_AFTER_S
        stalled_s = now - self._progressed_at
        if stalled_s >= _TELLS_AFTER_S:
            self._needs_tells = True
        if stalled_s >= self._asks_after_s:
            self._needs_asks = True

    def _fetch_more(self) -> None:
        """Report the held messages as stashed, so that home sends those behind them."""
        if len(self.held) >= _HELD_MAX:
            return
        inbox = self._cell.inbox
        numbers = {inbox.numbers[id(item)] for item in self.held if id(item) in inbox.numbers}
        inbox.stashed.extend(sorted(numbers - self._set_aside))
        self._set_aside = numbers
        self._cell.home.progressed()

    def _release(self, items: list[Any], *, keep: list[Any]) -> None:
        self.held = keep
        self._cell.inbox.extend(items)
        self._cell._reschedule()

    def _expire(self, limit_s: float) -> None:
        cell = self._cell
        is_handling = cell.current_item is not None and cell.task is not None
        if is_handling or self.work.has_open_work():
            self._cancel_work(limit_s)
        self._finish()
        cell.calls.cancel_all()
        if is_handling:
            cell.limit.cancel_task()


def has_open_work(guest: GuestCell) -> bool:
    """Return whether ending the instance of a guest now would lose work."""
    if guest.finishing is not None:
        return guest.finishing.work.has_open_work()
    return any(cell.has_unfinished_requests() for cell in walk(guest))

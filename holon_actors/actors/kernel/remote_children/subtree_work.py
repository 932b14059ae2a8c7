"""Finds out when an actor, the *root*, and its descendants have finished the work that they began.

The mailboxes of the descendants end with them, so a move must wait for their messages, and for all
that those cause. But it cannot wait until the subtree is idle, because *background* messages may
never stop. Those come from timers, from outside of the subtree, and from *listeners*: the pipes
that an actor begins in its start. So the wait has *rounds*:

1. The first waits for the work that existed at its start, and for all that this work causes.
   Background messages are handled as usual, because that work may depend on them.
2. The second waits for what those messages have started. New ones are held back from now on.
3. If the second round stalls, held messages are released. The third waits for what they start.

Two kinds of work may be either endless or part of a request: a listener of a child that a handler
has spawned, and a series of messages from a child to itself. Both get a few seconds.

Each actor has a `Gate`, which knows the round of each message. A *cell* is the kernel's object for
one actor, and a *pipe* is a task of `Actor.pipe_to_self`.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.actors.kernel.cells.proxy_cell import ProxyCell
from holon_actors.actors.kernel.inspection.backlog import unread_items, walk
from holon_actors.actors.kernel.mailbox import is_own_message, is_timer_message, opened
from holon_actors.actors.kernel.remote_children.gate import BACKGROUND, Gate
from holon_actors.actors.kernel.running import Cause, current_cause, running_cell
from holon_actors.actors.kernel.signals import ChildFailed, PipeFailed, ReceiveTimeout

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell

_LISTENER_S = 5.0
_REPETITION_S = 4.0
_LAST_ROUND = 3
# The round of the asks that the root takes while the first round waits for its descendants. The
# second round waits for them, and their own number tells them from background messages.
MEANWHILE = 1.5


def may_await_others(root: Cell) -> bool:
    """Return whether a subtree awaits an ask, owes a reply, or has a pipe that may be asking."""
    return any(cell.awaited is not None or cell.has_unfinished_requests() for cell in walk(root))


class OpenWork(NamedTuple):
    """What the current round still waits for."""

    is_running: bool  # Whether some of the work continues without a further message.
    waiting: dict[int, object]  # The deferred replies, stashed items and blocked actors, by id.
    waiting_gates: list[Gate]  # The gates of the actors that have such work, and run nothing.


class SubtreeWork:
    """Follows the work of `root` and its descendants, until `close`."""

    def __init__(self, root: Cell) -> None:
        self.round = 1
        self.round_of_home: float = 1  # The round of the next message that a guest takes from home.
        self._root = root
        self._clock = root.system.clock
        self._gates: dict[int, Gate] = {}  # By the id of the cell.
        self._cut_short: dict[Cell, float] = {}  # The seconds that endless work has used up.
        self._has_unmarked_code = True  # Whether a handler may be running without `current_cause`.
        root.dispatcher.queue_all_asks(self)
        for cell in walk(root):
            self._gates[id(cell)] = Gate(cell, self, self.round)
            cell.request_step()  # This ends a running batch, which would bypass the gate.

    @property
    def gates(self) -> list[Gate]:
        """The gates of the root and its descendants."""
        return list(self._gates.values())

    def add_spawned(self, cell: Cell) -> None:
        """Follow a descendant that the running code has spawned."""
        cause = self._cause_of_running_code() or BACKGROUND
        self._gates[id(cell)] = Gate(cell, self, min(cause.round, self.round + 1))

    def close(self, *, is_ending: bool) -> None:
        """Remove the gates. `is_ending` means that the descendants are about to stop."""
        self._root.dispatcher.stop_queueing_asks(self)
        for gate in self.gates:
            if is_ending and not self._keeps_mailbox(gate.cell):
                gate.reject_held()
            gate.remove()
            gate.cell._stop_finishing_elsewhere()
        if is_ending:
            for cell, seconds in self._cut_short.items():
                problem = f"is still active after {seconds:g} s of a move: its work is cancelled"
                cell.limit.warn(f"{problem}; `shutdown=` sets this time")

    def _keeps_mailbox(self, cell: Cell) -> bool:
        root = self._root
        return cell is root or (cell.parent_cell is root and root.keeps_children)

    # --- the causes of messages ---

    def is_descendant(self, sender: Any) -> bool:
        """Return whether a sender is below the root."""
        return self._root._is_above(sender)

    def cause_of_earlier(self, gate: Gate, item: Any) -> Cause:
        """Return the cause of an item that has not passed the gate, such as an older one."""
        message, sender, _ = opened(item)
        if is_timer_message(item) or isinstance(message, ReceiveTimeout):
            return BACKGROUND
        if isinstance(message, PipeFailed | ChildFailed) or is_own_message(item):
            return gate.first_cause
        if self._keeps_mailbox(gate.cell) and not self.is_descendant(sender):
            return BACKGROUND  # The next instance can handle it.
        return gate.first_cause

    def cause_of_new(self, gate: Gate, item: Any) -> Cause:
        """Return the cause of an item that the running code sends."""
        if is_timer_message(item):
            return BACKGROUND
        cause = self._cause_of_running_code()
        if is_own_message(item):
            return gate.first_cause if cause is None or cause is BACKGROUND else cause
        if cause is None:
            sender = item[1]
            may_be_inside = self._has_unmarked_code if sender is None else id(sender) in self._gates
            if may_be_inside and not (sender is None and self._keeps_mailbox(gate.cell)):
                return Cause(0, self.round + 1)
            return BACKGROUND
        if cause is BACKGROUND:
            return cause
        if cause.cell_id != id(gate.cell) or gate.cell is not running_cell(gate.cell.system):
            return cause._replace(repeats_since=None)
        return self._cause_of_repetition(gate.cell, cause)

    def _cause_of_repetition(self, cell: Cell, cause: Cause) -> Cause:
        """Return the cause of a message from a handler to its own actor."""
        if self._keeps_mailbox(cell):
            return BACKGROUND
        if cause.repeats_since is None:
            if cell in self._cut_short and cause.round > 1:
                return BACKGROUND  # The series must not get its time again in the next round.
            return cause._replace(repeats_since=math.inf)  # The gate sets the time of the handler.
        return BACKGROUND if self._is_cut_short(cell, cause.repeats_since, _REPETITION_S) else cause

    def _cause_of_running_code(self) -> Cause | None:
        """Return the cause of the calling code, or None if that is not known as an actor's."""
        cell = running_cell(self._root.system)
        if cell is not None and cell.calls.stepping is None:
            gate = self._gates.get(id(cell))
            return BACKGROUND if gate is None else gate.cause
        cause = current_cause.get()
        if cause is None:
            return None
        gate = self._gates.get(cause.cell_id)
        if gate is None:
            return BACKGROUND
        return self._cause_of_listener(gate) if cause.is_from_start else cause

    def _cause_of_listener(self, gate: Gate) -> Cause:
        cell = gate.cell
        if not self._is_per_request(cell) or self._is_cut_short(cell, gate.created_at, _LISTENER_S):
            return BACKGROUND
        return gate.first_cause

    def _is_cut_short(self, cell: Cell, since: float, default_s: float) -> bool:
        """Return whether work that may be endless has had its time, and note that for the log."""
        limit_s = cell.limit.declared_s
        if limit_s is None:
            limit_s = default_s
        if self._clock() - since < limit_s:
            return False
        self._cut_short[cell] = limit_s
        return True

    def _is_per_request(self, cell: Cell) -> bool:
        """Return False for an actor that the start of the root's next instance spawns again."""
        while cell is not self._root and cell.parent_cell is not None:
            if cell.uid >= cell.parent_cell.side_work.first_late_child:
                return True
            cell = cell.parent_cell
        return False

    # --- open work ---

    def advance(self) -> OpenWork | None:
        """Go to the first round that has open work, and return that work, or None at the end."""
        self._tidy_gates()
        while True:
            is_running = False
            waiting: dict[int, object] = {}
            waiting_gates: list[Gate] = []
            for gate in self.gates:
                work = self._work_of(gate)
                if any(work) and self._has_time_left(gate):
                    is_running = is_running or work.is_running
                    waiting |= work.waiting
                    waiting_gates += work.waiting_gates
            if is_running or waiting:
                return OpenWork(is_running, waiting, waiting_gates)
            if self.round == _LAST_ROUND:
                return None
            self.round += 1
            for gate in self.gates:
                gate.hold_unread()

    def has_open_work(self) -> bool:
        """Return whether work is left, even of a descendant that has had its time."""
        return any(any(self._work_of(gate)) for gate in self.gates if not self._is_repeating(gate))

    def root_has_requests(self) -> bool:
        """Return whether this round waits for a deferred reply or a pipe of the root itself."""
        gate = self._gates.get(id(self._root))
        return gate is None or bool(self._awaited_replies(gate)) or self._awaits_pipe(gate)

    def has_work_of(self, round_: float) -> bool:
        """Return whether a message, a handler, a pipe or a reply of exactly this round is open."""
        for gate in self.gates:
            cell = gate.cell
            causes = list(map(gate.cause_of, unread_items(cell)))
            causes += [cause for pipe, cause in cell.side_work.pipes.items() if not pipe.done()]
            if cell.load > cell.depth:
                causes.append(gate.cause)
            if gate.owes_reply_of(round_) or any(cause.round == round_ for cause in causes):
                return True
        return False

    def _is_repeating(self, gate: Gate) -> bool:
        """Return whether an actor has no other work than a series of messages to itself."""
        causes = [gate.cause, *map(gate.cause_of, unread_items(gate.cell))]
        is_series = all(cause.repeats_since is not None for cause in causes)
        return is_series and not (self._awaited_replies(gate) or self._awaits_pipe(gate))

    def _tidy_gates(self) -> None:
        self._has_unmarked_code = False
        for gate in self.gates:
            cell = gate.cell
            if cell.has_stopped:
                self._gates.pop(id(cell)).remove()
                self._cut_short.pop(cell, None)
                continue
            gate.forget_handled()
            if isinstance(cell, ProxyCell) or (cell.is_busy and gate.cause is gate.first_cause):
                self._has_unmarked_code = True

    def _has_time_left(self, gate: Gate) -> bool:
        """Return False for a descendant that has used up a `shutdown` of its own."""
        limit_s = gate.cell.limit.declared_s
        if gate.cell is self._root or limit_s is None:
            return True
        if gate.awaited_since is None:
            gate.awaited_since = self._clock()
        return self._clock() - gate.awaited_since < limit_s

    def _work_of(self, gate: Gate) -> OpenWork:
        cell = gate.cell
        waiting = self._awaited_replies(gate)
        if not self._keeps_mailbox(cell):
            waiting |= {id(item): item for item in cell.list_stashed() if self._awaits(gate, item)}

        has_messages = any(self._awaits(gate, item) for item in unread_items(cell))
        is_handling = cell.load > cell.depth and gate.cause.round <= self.round
        is_running = has_messages or is_handling
        if is_running and id(cell.awaited) in self._gates:
            waiting[id(cell)] = cell
            is_running = False
        if not is_running and self.round > 1:
            is_running = not cell._finish_elsewhere()
        is_running = is_running or self._awaits_pipe(gate)
        return OpenWork(is_running, waiting, [gate] if waiting and not is_running else [])

    def _awaited_replies(self, gate: Gate) -> dict[int, object]:
        later_asks = gate.asks_after(self.round)
        deferred = tuple(gate.cell.side_work.deferred)
        return {id(owed): owed for owed in deferred if id(owed._envelope[2]) not in later_asks}

    def _awaits(self, gate: Gate, item: Any) -> bool:
        return gate.cause_of(item).round <= self.round

    def _awaits_pipe(self, gate: Gate) -> bool:
        cell = gate.cell
        if isinstance(cell, ProxyCell):
            if cell._has_handler_pipes():
                return True
            return cell._has_pipes() and self._cause_of_listener(gate).round <= self.round
        for pipe, declared in cell.side_work.pipes.items():
            if not pipe.done():
                cause = self._cause_of_listener(gate) if declared.is_from_start else declared
                if cause.round <= self.round:
                    return True
        return False

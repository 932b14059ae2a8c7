"""The time limit of a stop or a restart, so that one stuck actor cannot block the rest.

An actor that stops or restarts waits in up to three phases: for its current handler or hook, for
its children, and for its last hook. The `shutdown` of a `Child` covers all phases together. Any
other limit applies to each phase of the actor's own code, and its children have their own limits.

When the time is over, the actor is *overdue*, and its code is cancelled. Code that still runs
`GRACE_S` later is *abandoned*: the cell goes on without it, and it can no longer change the cell.

If the program itself requests a stop, the default limit is *lifted*, and only logs a warning. It
applies again once a restart, a kill or the parent's stop waits for the actor too.

While a remote child leaves its host, a `Drain` replaces the default limits, but no declared one.
"""

from __future__ import annotations

import asyncio
import math
from dataclasses import dataclass
from typing import TYPE_CHECKING

from holon_actors.actors.kernel.inspection.backlog import list_children_first
from holon_actors.actors.kernel.reasons import KILLED

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell

DEFAULT_S = 10.0  # This equals the default timeout of `ActorSystem.shutdown`.
GRACE_S = 1.0  # The time for `finally` blocks after a cancellation.
_EARLY_S = 1e-3  # The event loop may run a timer this many seconds early.


@dataclass(slots=True, eq=False, repr=False)
class Drain:
    """The time that an actor gets, instead of its default limit, when it leaves its host."""

    seconds: float
    has_cancelled_work: bool = False


class StopLimit:
    """Decides how long one actor may take to stop or restart, and enforces that."""

    __slots__ = (
        "_cell",
        "_child_s",
        "_drain",
        "_is_child_default",
        "_timer",
        "cancelled_task",
        "is_overdue",
    )

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self._child_s: float | None = None  # The `shutdown` of the actor's `Child`.
        self._is_child_default = False  # The `Child` has no `shutdown`, so that is its default.
        self._drain: Drain | None = None  # On a host, an actor shares this with its descendants.
        self._timer: asyncio.TimerHandle | None = None
        self.is_overdue = False
        self.cancelled_task: object = None  # This was cancelled so that the actor can go on.

    # --- how long the actor has ---

    @property
    def seconds(self) -> float:
        """The time that the actor has to stop."""
        if self._drain is not None and self.declared_s is None:
            return self._drain.seconds
        configured_s = self._find_configured_s()
        if configured_s is not None:
            return configured_s
        # The default limit does not apply during the shutdown of the system, or to Holon's own
        # actors. Both have timeouts of their own. It applies to a restart that holds up a drain.
        cell = self._cell
        holds_up_drain = cell.system._drains_user_tree and not cell.lifecycle.is_limit_lifted
        is_shutting_down = cell.system._shutdown is not None and not holds_up_drain
        return math.inf if is_shutting_down or cell._is_internal() else DEFAULT_S

    @property
    def declared_s(self) -> float | None:
        """The `shutdown` that the program has given the actor, or None."""
        return None if self._is_child_default else self._find_configured_s()

    def _find_configured_s(self) -> float | None:
        return self._cell._shutdown_of_class() if self._child_s is None else self._child_s

    @property
    def covers_all_phases(self) -> bool:
        """True if one time covers the handler, the children and the last hook together."""
        return self._child_s is not None

    @property
    def is_untouched(self) -> bool:
        """True if no `Child` has set the limit, and its time has not begun to run."""
        return self._child_s is None and self._timer is None and not self.is_overdue

    def set_total(self, seconds: float | None, *, is_default: bool = False) -> None:
        """Give the actor the `shutdown` of its `Child`. With None, that of its class applies."""
        self._child_s = seconds
        self._is_child_default = is_default

    def allow_for_drain(self, drain: Drain) -> None:
        """Replace the default limit, until the current instance has ended."""
        self._drain = drain

    # --- the timer ---

    def start_timer(self) -> None:
        """Start the timer, unless it is running."""
        if self._timer is None:
            self._set_timer(self.seconds)

    def restart_timer(self) -> None:
        """Start the timer from the beginning, as the limit has changed."""
        self._set_timer(self.seconds)

    def apply_after_lifting(self) -> None:
        """Forget what has happened under a lifted limit, and give running code its full time."""
        self.cancel_timer()
        if self._cell.is_occupied:
            self._set_timer(self.seconds)

    def time_next_phase(self) -> None:
        """Set the timer for the next phase: the stop of the children, or the last hook."""
        if self._cell.has_stopped:
            return
        if self.is_overdue:
            self._set_timer(max(self.seconds, GRACE_S))
        elif self.covers_all_phases:
            self.start_timer()
        else:
            self._set_timer(self.seconds)

    def time_running_code(self) -> None:
        """Limit the current handler or hook, if a stop or a restart waits for it.

        Code that waits for an actor which continues only after this one is cancelled at once.
        """
        cell = self._cell
        if not (cell.is_ending and cell.is_occupied):
            return
        self.start_timer()
        cell.order.continue_awaited(cell.awaited)
        cell._reject_vain_requests()
        if cell.order.waits_in_vain(cell.awaited):
            self.cancel_task()
        calls = cell.calls
        if calls.running and (cell.lifecycle.is_limit_lifted or self.seconds == math.inf):
            calls.warn_later()
        for call in list(calls.running):
            cell.order.continue_awaited(call.awaited)
            if cell.order.waits_in_vain(call.awaited):
                call.cancel()

    def cancel_timer(self) -> None:
        """Stop timing, as the code that the limit was for has ended."""
        self._set_timer(math.inf)
        self.is_overdue = False
        self.cancelled_task = None

    def forget_instance(self) -> None:
        """Forget all that concerned an instance that has been replaced."""
        self.cancel_timer()
        self._drain = None

    def _set_timer(self, seconds: float) -> None:
        """Replace the timer. `math.inf` sets none."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if seconds != math.inf:
            self._timer = self._cell.dispatcher.call_later(seconds, self._expire)

    # --- cancelling ---

    def cancel_task(self) -> None:
        """Cancel the current handler or hook. That is no failure of the actor, and no kill."""
        self._note_cancelled_task()
        self._cell.cancel_task()

    @property
    def has_cancelled_task(self) -> bool:
        """True if a kill or a time limit has cancelled the current handler or hook.

        `Task.cancelling` cannot tell, as it also counts the timeouts and task groups of a handler.
        """
        return self._cell.stop_reason == KILLED or self.cancelled_task is self._cell.task

    def note_cancelled_work(self) -> None:
        """Record that work of the actor is cancelled, for the report of a host that shuts down."""
        if self._drain is not None:
            self._drain.has_cancelled_work = True

    def _note_cancelled_task(self) -> None:
        self.cancelled_task = self._cell.task
        self.note_cancelled_work()

    def _is_in_grace(self) -> bool:
        """Return whether the limit has cancelled the current code, which has `GRACE_S` left."""
        task = self._cell.task
        return self.is_overdue and task is not None and task is self.cancelled_task

    def warn(self, problem: str) -> None:
        """Log that the actor takes long to stop."""
        self._cell.system._log.stop_overdue(self._cell, problem)

    # --- when the time is over ---

    def _expire(self) -> None:
        """Act according to what the actor is waiting for.

        Children that have not stopped are killed. A handler or hook is cancelled at the first
        expiry, and abandoned at the second. A lifted limit only logs a warning.
        """
        self._timer = None
        cell = self._cell
        seconds = self.seconds
        is_in_grace = self._is_in_grace()
        if cell.is_stopping_children and (not self.covers_all_phases or cell.drains_children):
            return  # The children have their own limits, or the timeout of the shutdown.
        if (seconds == math.inf and not is_in_grace) or self._extend_default():
            return
        late = f"has not stopped within {seconds:g} s"
        if cell.lifecycle.is_limit_lifted:
            if not cell.calls.running:  # Otherwise `Calls.warn_later` names them.
                cure = "`shutdown=` sets a limit, and `kill()` ends it now"
                self.warn(f"{late}: its handler or hook is still running; {cure}")
            return
        self.is_overdue = True
        self.note_cancelled_work()
        if cell.is_stopping_children:
            if seconds:
                self.warn(f"{late}: its children are killed")
            for child in cell.list_youngest_first():
                child.kill()
                _give_grace(child)
        elif is_in_grace:
            self.warn("has ignored a cancellation: its handler or hook is abandoned")
            cell.lifecycle.go_on_without_task()
        elif cell.task is not None:
            if seconds:
                self.warn(f"{late}: its handler or hook is cancelled; `shutdown=` sets this time")
            self._set_timer(GRACE_S)
            self._cancel_overdue()

    def _extend_default(self) -> bool:
        """Set the timer again and return True if an ancestor grants time: see `keyed.pace`."""
        parent = self._cell.parent_cell
        if parent is None or self.is_overdue or self.declared_s is not None:
            return False
        extra_s = parent._find_extra_time(self._cell)
        if extra_s <= _EARLY_S:
            return False
        self._set_timer(extra_s)
        return True

    def _cancel_overdue(self) -> None:
        """Cancel the running code. A restart goes on after that, while a stop becomes a kill."""
        cell = self._cell
        if cell.stop_reason is None:
            self.cancel_task()
            return
        self._note_cancelled_task()
        cell.kill()
        for child in cell.list_youngest_first():
            _give_grace(child)

    def _start_grace(self) -> None:
        if not self._is_in_grace():
            self._note_cancelled_task()
            self.is_overdue = True
            self._set_timer(GRACE_S)


def _give_grace(root: Cell) -> None:
    """Give the code in a killed subtree `GRACE_S` to end, and have it abandoned after that.

    An ancestor's time limit has killed these actors, and their own limits may be much longer.
    """
    for cell in list_children_first(root):
        if cell.task is not None and not cell.is_stopping_children:
            cell.limit._start_grace()

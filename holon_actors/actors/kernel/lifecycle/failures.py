"""Decides what the failure of an actor leads to, and counts the restarts against their limit.

The strategies themselves are in `supervision`. A failure *escalates* when the child passes it on,
so that the parent fails too. The child then waits for the decision about its parent.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.state import Phase, State
from holon_actors.actors.kernel.events import ActorFailed
from holon_actors.actors.kernel.lifecycle.ordering import restart_in_order
from holon_actors.actors.kernel.reasons import FAILED
from holon_actors.actors.kernel.signals import ChildFailed
from holon_actors.actors.kernel.supervision import (
    Directive,
    FailureDecision,
    Strategy,
    judge,
    judge_reconnect,
    judge_restart,
)

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.mailbox import Envelope


class Failures:
    """The failures of one actor, and those that its children have passed on to it."""

    __slots__ = (
        "_cell",
        "_escalated_children",
        "_group_past",
        "_past",
        "_reconnects",
        "is_temporary",
        "own_strategy",
    )

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self.own_strategy: Strategy | None = None  # If set, it applies instead of the parent's.
        self.is_temporary = False  # The actor is never restarted, whatever the strategy decides.
        self._past: tuple[float, ...] = ()  # The times of its restarts in the strategy's window.
        # The times of the restarts that have replaced RESUME, because the client was lost.
        self._reconnects: tuple[float, ...] = ()
        # The times of the children's restarts, for strategies that count them together.
        self._group_past: tuple[float, ...] = ()
        self._escalated_children: tuple[Cell, ...] = ()

    # --- which rules apply ---

    def make_temporary(self) -> None:
        """Have the actor stop whenever it would restart."""
        self.is_temporary = True

    def use_own_strategy(self, strategy: Strategy) -> None:
        """Take a top-level actor out of its parent's strategy. `strategy` is a `OneForOne`."""
        self.own_strategy = strategy

    @property
    def _parent(self) -> Cell:
        parent = self._cell.parent_cell
        assert parent is not None
        return parent

    @property
    def strategy(self) -> Strategy:
        """The strategy that decides about the actor: its own, or else its parent's."""
        return self.own_strategy or self._parent.child_strategy

    def list_siblings(self) -> list[Cell]:
        """Return the actor and the siblings that its strategy may restart too, in start order."""
        if self.strategy.restarts_only_the_failed:
            return [self._cell]
        return [child for child in self._parent._ordered_children() if child.own_strategy is None]

    # --- failing ---

    def fail(self, error: BaseException, message: Any = None) -> None:
        """Carry out the supervisor's decision. `message` is the failed message, or None."""
        cell = self._cell
        if not cell.is_alive or cell.state is State.FAILED:
            return  # The supervisor has decided already.
        if cell.parent_cell is None or cell.stop_reason is not None:
            # The actor is ending anyway. The error is only reported.
            self.report(error, message, Directive.STOP)
            cell.lifecycle.note_late_error(error)
            return
        was_starting = cell.state is not State.RUNNING
        cell.lifecycle.await_decision()
        if cell._pass_failure(error, message):
            return
        if cell.is_restart_planned:  # The actor is about to restart with a sibling anyway.
            cell.order.pause()
            self.report(error, message, Directive.STOP if self.is_temporary else Directive.RESTART)
            return
        decision = self._decide(error)
        directive = self._make_feasible(decision.directive)
        if was_starting and self._parent._reject_asks_of_start(cell, error):
            directive = Directive.STOP
        self.report(error, message, directive)
        match directive:
            case Directive.RESUME:
                self.resume()
            case Directive.RESTART if decision.replaces_resume and was_starting:
                self._retry_start(error, message, decision.delay_s)
            case Directive.RESTART:
                self.restart(error, message, decision.delay_s)
            case Directive.STOP:
                if not self._parent.is_stopping_children:
                    self._parent._signal(ChildFailed(cell, error))
                cell.lifecycle.stop_failed(error)
            case Directive.ESCALATE:
                self._escalate(error)

    def fail_start(self, error: BaseException, message: Any = None) -> None:
        """Fail an actor whose first hook has raised. If its `started` has not reached each `yield`,
        the instance has no client, and so cannot resume.
        """
        cell = self._cell
        if cell._holds_client() and not cell.side_work.has_reached_each_yield:
            cell.lifecycle.note_abandoned_code()
        self.fail(error, message)

    def fail_after_handler(self, error: BaseException, envelope: Envelope | None) -> None:
        """Fail an actor that is not busy, for the earlier message in `envelope` or for none."""
        # A pool reads the current message, to tell a failed message from a failed start.
        with self._cell.showing_as_current(envelope):
            self.fail(error, None if envelope is None else envelope[0])

    def report(self, error: BaseException, message: Any, directive: Directive) -> None:
        """Count, log and publish a failure."""
        self._cell._publish_failure(ActorFailed(self._cell, error, message, directive))

    def report_late_error(self, error: BaseException, message: Any) -> None:
        """Publish an error of an instance that ends anyway."""
        is_stopping = self._cell.stop_reason is not None
        self.report(error, message, Directive.STOP if is_stopping else Directive.RESTART)
        if is_stopping:
            self._cell.lifecycle.note_late_error(error)

    # --- deciding and counting ---

    def _decide(self, error: BaseException) -> FailureDecision:
        """Ask the strategy, and count the restart."""
        if self.is_temporary:
            return FailureDecision(Directive.STOP)
        system = self._cell.system
        decision = judge(self.strategy, error, self._get_past(), system.clock(), system.rng)
        if decision.directive is Directive.RESUME and self._has_lost_client():
            return self._count_reconnect()
        return self._count(self._parent._review(self._cell, decision))

    def _make_feasible(self, directive: Directive) -> Directive:
        """Replace a RESUME that the instance cannot carry out."""
        if directive is Directive.RESUME and self._cell.instance is None:
            return Directive.STOP  # The constructor of the new instance has raised.
        if directive is Directive.RESUME and self._cell.lifecycle.has_abandoned_code:
            return Directive.RESTART  # A new handler would run beside the abandoned one.
        return directive

    def _has_lost_client(self) -> bool:
        """Return whether the instance cannot resume, and the next one will have to connect."""
        cell = self._cell
        cannot_resume = cell.instance is not None and cell.lifecycle.has_abandoned_code
        return cannot_resume and cell._holds_client()

    def _count_reconnect(self) -> FailureDecision:
        """Count a restart that replaces RESUME. It does not use up the limit of other restarts."""
        system = self._cell.system
        decision = judge_reconnect(self.strategy, self._reconnects, system.clock(), system.rng)
        self._reconnects = decision.past
        return decision

    def count_replacement(self) -> FailureDecision:
        """Count the replacement of an actor that has ended without a failure, like any restart."""
        system = self._cell.system
        strategy = self._parent.child_strategy
        return self._count(judge_restart(strategy, self._get_past(), system.clock(), system.rng))

    def inherit_restarts(self, ended: Failures) -> None:
        """Let the restarts of the actor that this one replaces count against its limit."""
        self._past = ended._past

    def _get_past(self) -> tuple[float, ...]:
        """Return the times of the earlier restarts that count against the actor's limit."""
        return self._past if self.strategy.counts_per_child else self._parent.failures._group_past

    def _count(self, decision: FailureDecision) -> FailureDecision:
        """Store the decision's restart times where `_get_past` finds them, and return it."""
        if self.strategy.counts_per_child:
            self._past = decision.past
        else:
            self._parent.failures._group_past = decision.past
        return decision

    def forget_children(self) -> None:
        """Give the children of the next instance a fresh limit."""
        self._escalated_children = ()
        self._group_past = ()

    # --- resuming ---

    def resume(self) -> None:
        """Keep the instance and continue. Children that escalated their failure continue too."""
        cell = self._cell
        cell.lifecycle.resume()
        for lifespan in cell.side_work.lifespans:
            if lifespan.failure is not None:  # It has ended during the wait for this decision.
                lifespan.fail_actor()
                return
        if cell.calls.has_failures:  # A further call has failed during the wait for this decision.
            cell.lifecycle.advance_when_free()
        escalated, self._escalated_children = self._escalated_children, ()
        for child in escalated:
            if child.awaits_decision_about_parent:
                child.failures._follow_resumed_parent()
        cell._reschedule()

    def _follow_resumed_parent(self) -> None:
        lifecycle = self._cell.lifecycle
        error = lifecycle.error
        if self._cell.instance is None:  # Its constructor raised, so there is nothing to resume.
            lifecycle.end_escalation(keeps_error=True)
            lifecycle.stop(FAILED)
        elif lifecycle.has_abandoned_code and error is not None:
            lifecycle.end_escalation(keeps_error=True)
            delay_s = self._count_reconnect().delay_s if self._has_lost_client() else 0.0
            self.restart(error, None, delay_s)
        else:
            lifecycle.end_escalation(keeps_error=False)
            self.resume()

    # --- escalating ---

    def _escalate(self, error: BaseException) -> None:
        """Make the parent fail with this actor's error. A top-level actor is stopped instead."""
        parent = self._parent
        self._cell.lifecycle.escalate(error)
        if parent.parent_cell is None or parent.drains_children:
            # Neither a guardian nor an actor that is stopping can fail.
            self._cell.lifecycle.stop(FAILED)
        elif parent.lifecycle.phase is Phase.ACTIVE:  # Otherwise the parent is restarting anyway.
            parent.failures._take_escalation(self._cell, error)

    def _take_escalation(self, child: Cell, error: BaseException) -> None:
        cell = self._cell
        self._escalated_children += (child,)
        cell._free_if_idle()
        if cell.is_occupied:
            cell.lifecycle.interrupt_with(partial(self._fail_for, child, error))
        else:
            self.fail(error)  # If the actor has failed already, that decision covers this child.

    def _fail_for(self, child: Cell, error: BaseException) -> None:
        """Fail an actor that was busy when its child escalated `error`.

        It is spared if the child has been dealt with meanwhile, unless a time limit has cancelled
        its handler or hook because of this failure.
        """
        cell = self._cell
        if cell.lifecycle.phase is Phase.ACTIVE:
            was_cancelled = cell.limit.cancelled_task is not None
            cell.limit.cancel_timer()
            if was_cancelled or child.awaits_decision_about_parent:
                self.fail(error)

    # --- restarting ---

    def restart(self, error: BaseException, message: Any, delay_s: float) -> None:
        """Restart the actor after `delay_s`, with the siblings that its strategy includes."""
        self._cell.lifecycle.plan_restart(error, message)
        self.restart_among(self.list_siblings(), error, delay_s)

    def _retry_start(self, error: BaseException, message: Any, delay_s: float) -> None:
        """Restart an actor that could not connect, in place of RESUME. That may go on for good, so
        its siblings neither restart with it nor wait for it.
        """
        self._cell.lifecycle.plan_restart(error, message)
        self._cell.order.let_later_siblings_start()
        restart_in_order([self._cell], delay_s)

    def restart_among(self, siblings: Sequence[Cell], error: BaseException, delay_s: float) -> None:
        """Restart the siblings that the strategy restarts with this actor. Temporary ones stop."""
        affected = set(self.strategy.affected(siblings, self._cell))
        cells = [
            cell
            for cell in siblings
            if not cell.has_stopped and (cell in affected or self._waits_to_start(cell))
        ]
        if not cells:
            return
        for cell in cells:
            cell.lifecycle.join_restart(error)
        # Below a `Supervisor`, the restart also waits until the previous sibling is ready.
        earlier = [cell for cell in siblings[: siblings.index(cells[0])] if cell.is_alive]
        previous = earlier[-1] if earlier and self._parent.orders_children else None
        restart_in_order(cells, delay_s, after=previous)

    def _waits_to_start(self, sibling: Cell) -> bool:
        """Return whether a sibling is still waiting to be started by an earlier ordered restart.

        Such an actor joins this restart. Otherwise two restarts would each start some of the
        siblings, in no common order.
        """
        if not sibling.is_restart_planned:
            return False
        return sibling.lifecycle.is_new or not self._parent.child_strategy.restarts_only_the_failed

    def restart_children_afresh(self, children: Sequence[Cell], error: BaseException) -> None:
        """Restart each of these children independently, and reset their restart limits."""
        self._group_past = ()
        for child in children:
            child.failures._past = ()
            child.lifecycle.join_restart(error)
            restart_in_order([child])

"""The lifecycle of an actor: start, failure, restart, stop, kill.

`supervision` makes the decisions, `_ordering` has the order among siblings, and `_shutdown_limit`
the time limits.

A step that runs a hook, or waits for children, is a coroutine in a task, and keeps the cell BUSY. A
stop that needs neither is done at once. Steps do not interrupt each other. What becomes due during
a step is kept in `cell._reason` (a stop) or `rare.steps`, with CONTROL set, and `advance` carries
it out when the cell is free. A stop replaces all other steps. Only a kill or a time limit cancels
the step that is running.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel._gate import BUSY, CONTROL, WAITING
from holon_actors.actors.kernel._ordering import OrderedRestart, continue_awaited, waits_in_vain
from holon_actors.actors.kernel._rare import Phase
from holon_actors.actors.kernel._reject import reject
from holon_actors.actors.kernel._shutdown_limit import (
    GRACE_S,
    abandon_task,
    cancel_task,
    clear_limit,
    detach,
    set_timer,
    shutdown_s,
)
from holon_actors.actors.kernel._state import State
from holon_actors.actors.kernel._steps import build, due, run_hook, run_step
from holon_actors.actors.kernel._termination import finish, leave_instance, release_callers
from holon_actors.actors.kernel.envelopes import opened
from holon_actors.actors.kernel.events import ActorFailed, ActorRestarted
from holon_actors.actors.kernel.reasons import FAILED, KILLED, STOPPED
from holon_actors.actors.kernel.signals import ChildFailed
from holon_actors.actors.kernel.supervision import Directive, FailureDecision, judge

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell
    from holon_actors.actors.kernel.actor import Actor

__all__ = [
    "abandon",
    "advance",
    "defer",
    "discard",
    "fail",
    "kill",
    "limit_if_ending",
    "restart",
    "restart_group",
    "resume",
    "start",
    "stop",
    "stop_children",
    "until_gone",
]


def start(cell: Cell) -> None:
    """Let a newly built actor run its `started` hook before its first message."""
    assert cell._actor is not None
    cell._become(State.STARTING)
    run_step(cell, _first_hook(cell, cell._actor.started))
    limit_if_ending(cell)


async def _first_hook(cell: Cell, hook: Callable[..., Any], *args: Any) -> None:
    error = await run_hook(cell, hook, *args)
    if error is not None:
        fail(cell, error)
    else:
        cell._become(State.RUNNING)


def defer(cell: Cell) -> None:
    """Leave a new actor without an instance, until `restart` gives it one."""
    cell._become(State.STARTING)
    cell._gate |= WAITING
    rare = cell._uncommon()
    rare.is_new = True
    rare.phase = Phase.RETIRED


def advance(cell: Cell) -> None:
    """Take the steps that are due, until one has to wait: the stop if requested, else
    `rare.steps`.
    """
    rare = cell._rare
    while cell._reason is None and rare is not None and rare.steps and not cell._gate & BUSY:
        step, rare.steps = rare.steps[0], rare.steps[1:]
        step()
    if cell._gate & BUSY:
        if cell._reason is not None or (rare is not None and rare.steps):
            cell._gate |= CONTROL
    elif cell._reason is not None and cell.is_alive:
        _begin_stop(cell)


def discard(cell: Cell) -> None:
    """Remove an actor whose constructor has raised."""
    cell._reason = STOPPED
    if cell._children and cell._name is not None and cell._parent is not None:
        # Children that the constructor has spawned must end first. The name is free at once.
        siblings = cell._parent._children
        assert siblings is not None
        siblings[cell._uid] = siblings.pop(cell._name)
        cell._name = None
    _begin_stop(cell)


# --- failure ---


def fail(cell: Cell, error: BaseException, message: Any = None) -> None:
    """Carry out the supervisor's decision about a failure of `cell`. `message` is the failed
    message, or None.
    """
    if not cell.is_alive or cell._state is State.FAILED:
        return  # the supervisor has decided already
    parent = cell._parent
    rare = cell._uncommon()
    if parent is None or cell._reason is not None:
        # The actor is ending anyway. The error is only reported.
        _report(cell, error, message, Directive.STOP)
        rare.error = rare.error or error
        return
    cell._become(State.FAILED)
    if rare.restart is not None:  # it restarts anyway, with a sibling
        cell._gate |= WAITING
        _report(cell, error, message, Directive.STOP if rare.temporary else Directive.RESTART)
        return
    decision = _decide(cell, parent, error)
    directive = decision.directive
    if directive is Directive.RESUME and cell._actor is None:
        # The constructor of the new instance raised, so there is no instance to resume.
        directive = Directive.STOP
    elif directive is Directive.RESUME and rare.has_abandoned_code:
        directive = Directive.RESTART  # or the instance would run two handlers at once
    _report(cell, error, message, directive)
    match directive:
        case Directive.RESUME:
            resume(cell)
        case Directive.RESTART:
            _restart_failed(cell, error, message, decision.delay_s)
        case Directive.STOP:
            if not parent._uncommon().stops_children:
                parent._signal(ChildFailed(cell, error))
            rare.error = error
            stop(cell, FAILED)
        case Directive.ESCALATE:
            _escalate(cell, parent, error)


def _restart_failed(cell: Cell, error: BaseException, message: Any, delay_s: float) -> None:
    parent = cell._parent
    assert parent is not None
    cell._uncommon().cause = (error, message)
    siblings = (cell,) if parent._policy.restarts_only_the_failed else parent._ordered_children()
    restart_group(siblings, cell, error, delay_s)


def _decide(cell: Cell, parent: Cell, error: BaseException) -> FailureDecision:
    """Ask the parent's strategy, and count the restart."""
    rare = cell._uncommon()
    if rare.temporary:
        return FailureDecision(Directive.STOP)
    policy = parent._policy
    system = cell.system
    past = rare.past if policy.counts_per_child else parent._uncommon().group_past
    decision = parent._review(cell, judge(policy, error, past, system.clock(), system.rng))
    if policy.counts_per_child:
        rare.past = decision.past
    else:
        parent._uncommon().group_past = decision.past
    return decision


def resume(cell: Cell) -> None:
    """Keep the instance and continue. Children that escalated their failure continue too."""
    cell._become(State.RUNNING)
    own = cell._uncommon()
    escalated, own.escalated_children = own.escalated_children, ()
    for child in escalated:
        if _awaits_decision(child):
            rare = child._uncommon()
            rare.escalated = False
            if child._actor is None:  # no instance to resume, as in `fail`
                stop(child, FAILED)
            elif rare.has_abandoned_code and rare.error is not None:
                _restart_failed(child, rare.error, None, 0.0)
            else:
                rare.error = None
                resume(child)
    cell._reschedule()


def _awaits_decision(child: Cell) -> bool:
    rare = child._uncommon()
    return child._state is State.FAILED and rare.escalated and rare.restart is None


def _report(cell: Cell, error: BaseException, message: Any, directive: Directive) -> None:
    cell.system._publish_failure(ActorFailed(cell, error, message, directive))


def _escalate(cell: Cell, parent: Cell, error: BaseException) -> None:
    rare = cell._uncommon()
    rare.escalated = True
    rare.error = error
    if parent._parent is None:
        stop(cell, FAILED)  # there is no supervisor above the top-level actors
        return
    if parent._uncommon().phase is not Phase.ACTIVE:
        return  # the parent restarts anyway
    parent._uncommon().escalated_children += (cell,)
    if parent._gate & BUSY:
        due(parent, partial(_fail_for, parent, cell, error))
        _limit(parent)  # its handler may wait for this child
    else:
        fail(parent, error)  # if it has failed already, the decision about it applies


def _fail_for(parent: Cell, child: Cell, error: BaseException) -> None:
    """Let the parent fail for its child, if the child still waits for a decision, or if the
    parent's code was cancelled for it.
    """
    rare = parent._uncommon()
    if rare.phase is Phase.ACTIVE:
        was_cancelled = rare.cancelled is not None
        clear_limit(parent)
        if was_cancelled or _awaits_decision(child):
            fail(parent, error)


# --- restart ---


def restart_group(
    siblings: Sequence[Cell], failed: Cell, error: BaseException, delay_s: float = 0.0
) -> None:
    """Restart the siblings that the strategy restarts with `failed`. Temporary ones stop."""
    assert failed._parent is not None
    affected = set(failed._parent._policy.affected(siblings, failed))
    cells = [
        cell
        for cell in siblings
        if cell._state is not State.STOPPED and (cell in affected or _waits_for_its_turn(cell))
    ]
    if not cells:
        return
    for cell in cells:
        rare = cell._uncommon()
        rare.cause = rare.cause or (error, None)
    earlier = [cell for cell in siblings[: siblings.index(cells[0])] if cell.is_alive]
    is_listed = failed._parent._cls._orders_children
    restart(cells, delay_s, after=earlier[-1] if earlier and is_listed else None)


def _waits_for_its_turn(cell: Cell) -> bool:
    """Return whether an actor waits in an earlier ordered start. It joins the next restart of its
    siblings, so that there is one order.
    """
    rare = cell._rare
    if rare is None or rare.restart is None:
        return False
    assert cell._parent is not None
    return rare.is_new or not cell._parent._policy.restarts_only_the_failed


def restart(cells: Sequence[Cell], delay_s: float = 0.0, *, after: Cell | None = None) -> None:
    """Give siblings new instances, in order, once `after` is ready. Each has a `rare.cause`, unless
    it is deferred.
    """
    if cells:
        ordered = OrderedRestart(cells, delay_s, retire=_retire, start=_start_instance)
        cells[0].system._start_task(ordered.run(after))


def _retire(cell: Cell) -> None:
    """End the old instance after its current message."""
    rare = cell._uncommon()
    if rare.temporary:
        stop(cell, STOPPED)
    elif rare.phase is Phase.ACTIVE and cell._reason is None:
        rare.phase = Phase.RETIRING
        cell._gate |= WAITING
        due(cell, partial(_call_restarting, cell))
        limit_if_ending(cell)


def _call_restarting(cell: Cell) -> None:
    if cell._state is not State.RESTARTING:
        cell._become(State.RESTARTING)
    old, cell._actor = cell._actor, None
    due(cell, partial(_leave, cell, old))
    if old is not None:  # None after a constructor that raised
        run_step(cell, _restarting(cell, old))
        _limit_next_phase(cell)


async def _restarting(cell: Cell, old: Actor) -> None:
    cause = cell._uncommon().cause
    assert cause is not None
    error = await run_hook(cell, old.restarting, *cause)
    if error is not None:  # the old instance ends anyway, so the error is only reported
        _report(cell, error, cause[1], Directive.RESTART)


def _leave(cell: Cell, old: Actor | None) -> None:
    rare = cell._uncommon()
    leave_instance(cell)
    if old is not None and rare.has_abandoned_code:
        detach(old, cell)
    due(cell, partial(_retired, cell))
    if cell._children and not cell._keeps_children():
        rare.stops_children = True
        run_step(cell, stop_children(cell))
        _limit_next_phase(cell)


def _retired(cell: Cell) -> None:
    rare = cell._uncommon()
    clear_limit(cell)
    rare.phase = Phase.RETIRED
    rare.has_abandoned_code = False
    rare.escalated = False
    rare.escalated_children = ()
    rare.error = None
    cell._context = None
    cell._become(State.FAILED)


def _start_instance(cell: Cell) -> None:
    rare = cell._uncommon()
    cause, rare.cause = rare.cause, None
    rare.restart = None
    rare.phase = Phase.ACTIVE
    rare.is_start_overdue = False
    cell._gate &= ~WAITING
    if rare.is_new:
        rare.is_new = False
        run_step(cell, _first_hook(cell, _build_and_call, cell, "started"))
    else:
        assert cause is not None
        cell._become(State.RESTARTING)
        run_step(cell, _restarted(cell, *cause))


async def _restarted(cell: Cell, error: BaseException, message: Any) -> None:
    again = await run_hook(cell, _build_and_call, cell, "restarted", error)
    if again is not None:
        fail(cell, again, message)
        return
    rare = cell._uncommon()
    rare.restarts += 1
    cell.system._restarts[cell._cls] += 1
    cell._become(State.RUNNING)
    if cell._parent is not None:
        cell._parent._child_restarted(cell)
    cell.system.events.publish(ActorRestarted(cell, error, rare.restarts))


def _build_and_call(cell: Cell, hook: str, *args: Any) -> Any:
    return getattr(build(cell), hook)(*args)


# --- stop ---


def stop(cell: Cell, reason: str) -> None:
    """End the actor after its current message. `reason` is one of `kernel.reasons`."""
    if cell._state is not State.STOPPED and cell._reason is None:
        cell._reason = reason
        _note_stop(cell)


def _note_stop(cell: Cell) -> None:
    due(cell)
    if cell._parent is not None:
        cell._parent._child_stops(cell)
    if cell._gate & BUSY:
        limit_if_ending(cell)


def kill(cell: Cell) -> None:
    """End the actor now. Its children are killed first, then its current handler or hook is
    cancelled.
    """
    if cell._state is State.STOPPED:
        return
    if cell.is_alive:
        cell._reason = KILLED
    for child in _children(cell):
        kill(child)
    # An actor that waits for its children has nothing else to cancel.
    if cell._task is not None and not (cell._state is State.STOPPING and cell._children):
        cell._cancel_task()
    if cell.is_alive:
        _note_stop(cell)


def abandon(root: Cell) -> None:
    """End all actors below `root` that not even a kill has ended. Pending asks are rejected, and
    later results of handlers are ignored.
    """
    for child in _children(root):
        abandon(child)
    if root._task is None or (root._state is State.STOPPING and root._children):
        return  # ends by itself, now that its children are gone
    if root._current is not None:
        reject(opened(root._current)[2], ActorStopped(root.address, KILLED))
    if isinstance(root._task, asyncio.Task):
        root.system._abandon_task(root._task)
    if root.is_alive:
        root._become(State.STOPPING)
    finish(root)


def _children(cell: Cell) -> tuple[Cell, ...]:
    """Return the children, youngest first."""
    return cell._ordered_children()[::-1] if cell._children else ()


def _begin_stop(cell: Cell) -> None:
    cell._become(State.STOPPING)
    if cell._children or (cell._actor is not None and cell._cls._has_stopped_hook):
        if cell._children:
            cell._uncommon().stops_children = True
            release_callers(cell)
        run_step(cell, _stop(cell))
        _limit_next_phase(cell)
    else:
        finish(cell)


async def _stop(cell: Cell) -> None:
    try:
        if cell._uncommon().stops_children:
            await stop_children(cell)
            _limit_next_phase(cell)
        actor = cell._actor
        error = None if actor is None else await run_hook(cell, actor.stopped)
        if error is not None:  # the actor ends all the same, so the error is only reported
            rare = cell._uncommon()
            rare.error = rare.error or error
            _report(cell, error, None, Directive.STOP)
    except asyncio.CancelledError:
        if cell._reason != KILLED:
            # A supervisor would start a killed child again that it has stopped for a failure.
            cell._reason = FAILED if cell._reason == FAILED else KILLED
            raise
        task = asyncio.current_task()
        if task is not None:
            task.uncancel()
    finally:
        finish(cell)


async def stop_children(cell: Cell) -> None:
    """Stop the children, youngest first. Where they depend on each other, as below a `Supervisor`
    or a group strategy, each has stopped before the next is told to.
    """
    rare = cell._uncommon()
    rare.stops_children = True
    is_ordered = cell._cls._orders_children or not cell._policy.restarts_only_the_failed
    try:
        while cell._children:  # the old instance may spawn another meanwhile
            for child in _children(cell):
                stop(child, STOPPED)
                if is_ordered:
                    await until_gone(child)
            if cell._children and not is_ordered:
                await until_gone(next(iter(cell._children.values())))
                for child in _children(cell):
                    if child._reason is not None:
                        await until_gone(child)
    finally:
        rare.stops_children = False


async def until_gone(cell: Cell) -> None:
    if cell._state is not State.STOPPED:
        gone = cell.system.loop.create_future()
        cell._uncommon().ended.append(gone)
        await gone


# --- time limits ---


def limit_if_ending(cell: Cell) -> None:
    """Limit the time of the current handler or hook, if a stop or a restart waits for it."""
    rare = cell._rare
    is_ending = cell._reason is not None or (rare is not None and rare.phase is Phase.RETIRING)
    if is_ending and cell._gate & BUSY:
        _limit(cell)
        continue_awaited(cell)
        cell._reject_vain_requests()
        if waits_in_vain(cell):
            cancel_task(cell)


def _limit(cell: Cell) -> None:
    if cell._uncommon().shutdown_timer is None:
        set_timer(cell, shutdown_s(cell), _overdue)


def _limit_next_phase(cell: Cell) -> None:
    rare = cell._uncommon()
    if cell._state is State.STOPPED:
        return
    if rare.is_overdue:
        set_timer(cell, max(shutdown_s(cell), GRACE_S), _overdue)
    elif rare.shutdown_s is None:
        set_timer(cell, shutdown_s(cell), _overdue)
    else:
        _limit(cell)


def _overdue(cell: Cell) -> None:
    """Cancel the code that an actor waits for, or abandon it if that was done before."""
    rare = cell._uncommon()
    rare.shutdown_timer = None
    seconds = shutdown_s(cell)
    was_cancelled = _is_cancelled_by_limit(cell)
    if rare.stops_children and rare.shutdown_s is None:
        return  # its children have their own limits
    if seconds == math.inf and not was_cancelled:
        return
    rare.is_overdue = True
    log = cell.system._log
    if rare.stops_children:
        if seconds:
            log.stop_overdue(cell, f"has not stopped within {seconds:g} s: its children are killed")
        for child in _children(cell):
            kill(child)
            _limit_killed(child)
    elif was_cancelled:
        log.stop_overdue(cell, "has ignored a cancellation: its handler or hook is abandoned")
        abandon_task(cell)
        if cell._state is State.STOPPING:
            cell._reason = FAILED if cell._reason == FAILED else KILLED
            finish(cell)
    elif cell._task is not None:
        if seconds:
            what = f"has not stopped within {seconds:g} s: its handler or hook is cancelled"
            log.stop_overdue(cell, f"{what}; `shutdown=` sets this time")
        set_timer(cell, GRACE_S, _overdue)
        if cell._reason is None:
            cancel_task(cell)
        else:
            rare.cancelled = cell._task
            kill(cell)
            for child in _children(cell):
                _limit_killed(child)


def _is_cancelled_by_limit(cell: Cell) -> bool:
    """Return whether a time limit has cancelled the current code, which then has `GRACE_S` left."""
    rare = cell._uncommon()
    return rare.is_overdue and cell._task is not None and cell._task is rare.cancelled


def _limit_killed(cell: Cell) -> None:
    """Abandon the code of a subtree that an ancestor's time limit has killed, if it still runs a
    moment later. Its own limits may be much longer.
    """
    for child in _children(cell):
        _limit_killed(child)
    rare = cell._uncommon()
    if cell._task is not None and not _is_cancelled_by_limit(cell) and not rare.stops_children:
        rare.cancelled = cell._task
        rare.is_overdue = True
        set_timer(cell, GRACE_S, _overdue)

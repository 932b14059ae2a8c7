"""The lifecycle of an actor: start, failure, restart, stop, kill. `supervision` makes the
decisions.

A step that runs a hook, or waits for children, is a coroutine in a task, and keeps the cell BUSY. A
stop that needs neither is done at once. Steps do not interrupt each other. What becomes due during
a step is kept in `cell._reason` (a stop) or `rare.step`, with CONTROL set, and `advance` carries it
out when the cell is free. A stop is carried out before any other step. Only a kill cancels the step
that is running.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel._gate import BUSY, CONTROL
from holon_actors.actors.kernel._reject import reject
from holon_actors.actors.kernel._state import State
from holon_actors.actors.kernel._tasks import cancelled_from_outside
from holon_actors.actors.kernel._termination import finish, leave_instance
from holon_actors.actors.kernel.envelopes import opened
from holon_actors.actors.kernel.events import ActorFailed, ActorRestarted
from holon_actors.actors.kernel.reasons import FAILED, KILLED, STOPPED
from holon_actors.actors.kernel.signals import ChildFailed
from holon_actors.actors.kernel.supervision import Directive, FailureDecision, judge
from holon_actors.actors.kernel.timers import OneShot

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell

__all__ = [
    "abandon",
    "advance",
    "build",
    "discard",
    "fail",
    "kill",
    "restart_beside",
    "start",
    "stop",
    "until_gone",
]


def build(cell: Cell) -> None:
    """Make the actor's instance. Raises what its constructor raises."""
    cls = cell._cls
    actor = cls.__new__(cls)
    actor._cell = cell  # before __init__, which may use self.ref or self.spawn
    cell._handler = None
    if cell._kwargs:
        actor.__init__(*cell._args, **cell._kwargs)  # type: ignore[misc]
    else:
        actor.__init__(*cell._args)  # type: ignore[misc]
    cell._actor = actor
    if cell.system._instruments:
        for instrument in cell.system._instruments:
            instrument(cell)


def start(cell: Cell) -> None:
    """Let a newly built actor run its `started` hook before its first message."""
    cell._become(State.STARTING)
    _run(cell, _started(cell))


async def _started(cell: Cell) -> None:
    assert cell._actor is not None
    error = await _run_hook(cell, cell._actor.started)
    if error is not None:
        fail(cell, error)
    else:
        cell._become(State.RUNNING)


async def _run_hook(cell: Cell, hook: Callable[..., Any], *args: Any) -> BaseException | None:
    """Run a hook and return the exception that it raised, or None. Only a cancellation by a kill of
    the actor is raised here.
    """
    try:
        await cell._call_hook(hook, *args)
    except asyncio.CancelledError as error:
        if cancelled_from_outside():
            raise
        return error
    except BaseException as error:  # noqa: BLE001  # the hook's, for the caller to judge
        return error
    return None


def advance(cell: Cell) -> None:
    """Take the step that is due: the stop if requested, else `rare.step`."""
    if cell._reason is not None:
        if cell.is_alive:
            _begin_stop(cell)
        return
    rare = cell._rare
    if rare is not None and rare.step is not None:
        step, rare.step = rare.step, None
        step()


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


def _run(cell: Cell, step: Coroutine[Any, Any, None]) -> None:
    cell._gate |= BUSY
    cell._task = cell.system._start_task(_steps(cell, step))


async def _steps(cell: Cell, step: Coroutine[Any, Any, None]) -> None:
    try:
        await step
    finally:
        cell._task = None
        cell._gate &= ~BUSY
        cell._reschedule()


def _due(cell: Cell, step: partial[None] | None = None) -> None:
    if step is not None:
        cell._uncommon().step = step
    cell._gate |= CONTROL
    if not cell._gate & BUSY:
        cell._schedule()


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
    policy = parent._policy
    counter = rare if policy.counts_per_child else parent._uncommon()
    past = rare.past if policy.counts_per_child else counter.group_past
    system = cell.system
    if rare.temporary:
        verdict = FailureDecision(Directive.STOP, past=past)
    else:
        verdict = judge(policy, error, past, system.clock(), system.rng)
    if policy.counts_per_child:
        rare.past = verdict.past
    else:
        counter.group_past = verdict.past
    directive = verdict.directive
    if directive is Directive.RESUME and cell._actor is None:
        # The constructor of the new instance raised, so there is no instance to resume.
        directive = Directive.STOP
    _report(cell, error, message, directive)
    match directive:
        case Directive.RESUME:
            _resume(cell)
        case Directive.RESTART:
            siblings = tuple((parent._children or {}).values())
            for other in policy.affected(siblings, cell):
                if other is cell:
                    _restart_after(cell, verdict.delay_s, error, message)
                else:
                    restart_beside(other, error, verdict.delay_s)
        case Directive.STOP:
            parent._signal(ChildFailed(cell, error))
            rare.error = error
            stop(cell, FAILED)
        case Directive.ESCALATE:
            _escalate(cell, parent, error)


def _resume(cell: Cell) -> None:
    """Keep the instance and go on. Children that escalated their failure go on too."""
    cell._become(State.RUNNING)
    for child in _children(cell):
        rare = child._uncommon()
        if child._state is State.FAILED and rare.escalated:
            rare.escalated = False
            if child._actor is None:  # no instance to resume, as in `fail`
                stop(child, FAILED)
            else:
                rare.error = None
                _resume(child)
    cell._reschedule()


def _report(cell: Cell, error: BaseException, message: Any, directive: Directive) -> None:
    cell.system._publish_failure(ActorFailed(cell, error, message, directive))


def _escalate(cell: Cell, parent: Cell, error: BaseException) -> None:
    rare = cell._uncommon()
    rare.escalated = True
    rare.error = error
    if parent._parent is None:
        stop(cell, FAILED)  # there is no supervisor above the top-level actors
    elif parent._state is not State.RUNNING and parent._state is not State.STARTING:
        return  # its children end with it, or go on if it is resumed
    elif parent._gate & BUSY:
        _due(parent, partial(_fail_for, parent, cell, error))
    else:
        fail(parent, error)


def _fail_for(parent: Cell, child: Cell, error: BaseException) -> None:
    """Let the parent fail for its child, if the child still waits for a decision."""
    if child._state is State.FAILED:
        fail(parent, error)


# --- restart ---


def _restart_after(cell: Cell, delay_s: float, error: BaseException, message: Any) -> None:
    if not cell.is_alive or cell._state is State.RESTARTING:
        return
    begin = partial(_due, cell, partial(_begin_restart, cell, error, message))
    if delay_s <= 0:
        begin()
        return
    if cell._state is State.RUNNING and not cell._gate & BUSY:
        cell._become(State.FAILED)  # a sibling waits for the backoff like the failed actor
    timer = OneShot(cell.system.loop, delay_s, begin, cell._uncommon().timers)
    timer.start()


def restart_beside(cell: Cell, error: BaseException, delay_s: float = 0.0) -> None:
    """Restart a sibling of an actor that failed with `error`, as the strategy restarts both. A
    temporary actor is stopped.
    """
    if cell._uncommon().temporary:
        stop(cell, STOPPED)
    else:
        _restart_after(cell, delay_s, error, None)


def _begin_restart(cell: Cell, error: BaseException, message: Any) -> None:
    if cell.is_alive:
        cell._become(State.RESTARTING)
        _run(cell, _restart(cell, error, message))


async def _restart(cell: Cell, error: BaseException, message: Any) -> None:
    old, cell._actor = cell._actor, None
    if old is not None:  # None after a constructor that raised
        again = await _run_hook(cell, old.restarting, error, message)
        if again is not None:  # the old instance ends anyway, so the error is only reported
            _report(cell, again, message, Directive.RESTART)
    leave_instance(cell)
    await _stop_children(cell)
    if cell._reason is not None:
        return
    again = await _run_hook(cell, _rebuild, cell, error)
    if again is not None:
        fail(cell, again, message)
        return
    rare = cell._uncommon()
    rare.restarts += 1
    cell.system._restarts[cell._cls] += 1
    cell._become(State.RUNNING)
    cell.system.events.publish(ActorRestarted(cell, error, rare.restarts))


def _rebuild(cell: Cell, error: BaseException) -> Any:
    build(cell)
    assert cell._actor is not None
    return cell._actor.restarted(error)


# --- stop ---


def stop(cell: Cell, reason: str) -> None:
    """End the actor after its current message. `reason` is one of `kernel.reasons`."""
    if cell._state is State.STOPPED:
        return
    if cell._reason is None:
        cell._reason = reason
        _due(cell)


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
        _due(cell)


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
    if root.is_alive:
        root._become(State.STOPPING)
    finish(root)


def _children(cell: Cell) -> tuple[Cell, ...]:
    """Return the children, youngest first."""
    return tuple(reversed(cell._children.values())) if cell._children else ()


def _begin_stop(cell: Cell) -> None:
    cell._become(State.STOPPING)
    if cell._children or (cell._actor is not None and cell._cls._has_stopped_hook):
        _run(cell, _stop(cell))
    else:
        finish(cell)


async def _stop(cell: Cell) -> None:
    try:
        await _stop_children(cell)
        actor = cell._actor
        error = None if actor is None else await _run_hook(cell, actor.stopped)
        if error is not None:  # the actor ends all the same, so the error is only reported
            rare = cell._uncommon()
            rare.error = rare.error or error
            _report(cell, error, None, Directive.STOP)
    except asyncio.CancelledError:
        if cell._reason != KILLED:
            cell._reason = KILLED
            raise
        task = asyncio.current_task()
        if task is not None:
            task.uncancel()
    finally:
        finish(cell)


async def _stop_children(cell: Cell) -> None:
    """Stop the children, youngest first. A `Supervisor` waits for each child before stopping the
    next.
    """
    if cell._cls._stops_children_in_order:
        for child in _children(cell):
            _stop_within(child)
            await until_gone(child)
        return
    for child in _children(cell):
        _stop_within(child)
    if cell._children:
        rare = cell._uncommon()
        rare.childless = cell.system.loop.create_future()
        await rare.childless


def _stop_within(child: Cell) -> None:
    stop(child, STOPPED)
    rare = child._rare
    if rare is not None and rare.shutdown_s is not None and child._state is not State.STOPPED:
        rare.shutdown_timer = child.system.loop.call_later(rare.shutdown_s, kill, child)


async def until_gone(cell: Cell) -> None:
    if cell._state is not State.STOPPED:
        gone = cell.system.loop.create_future()
        cell._uncommon().ended.append(gone)
        await gone

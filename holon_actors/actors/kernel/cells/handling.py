"""Delivers an item of the mailbox, and deals with the outcome: a result, a wait, or a failure.

A handler that waits gets a task, which keeps its actor BUSY. The task then also handles the
messages behind the first, while the flags allow it. A busy actor therefore does not pay for a task
per message.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorStopped, HandlerCancelled, HandlerExited
from holon_actors.actors.kernel.asks.reject import reject
from holon_actors.actors.kernel.cells.flags import BUSY, CONTROL, EXITS
from holon_actors.actors.kernel.lifecycle import transitions
from holon_actors.actors.kernel.lifecycle.overdue import limit_if_ending
from holon_actors.actors.kernel.mailbox import (
    Envelope,
    enveloped,
    is_marker,
    is_own_message,
    is_traced,
    opened,
)
from holon_actors.actors.kernel.reasons import KILLED
from holon_actors.util.loops.eager_tasks import cancelled_from_outside

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell


def deliver(cell: Cell, item: Any) -> bool:
    """Deliver any item that was taken from the mailbox, on the event loop. Returns False if the
    handler has failed, which ends the turn. Loops over many items inline this for plain messages.
    """
    envelope = open_item(cell, item)
    if envelope is None:
        return True
    if is_traced(item):
        from holon_actors.actors.kernel.inspection.traced import handle  # noqa: PLC0415  # rarely used

        return handle(cell, envelope, item[3])
    return call_handler(cell, envelope)


def open_item(cell: Cell, item: Any) -> Envelope | None:
    """Make an item the current one, and return its envelope. Returns None if it is not for the
    handler: a marker, which is carried out, or the own message of an earlier instance.
    """
    cell._current = item
    if type(item) is not tuple:
        return item, None, None
    if len(item) == 3:
        return item
    if is_marker(item):
        cell._reach(item)
        return None
    return None if is_own_message(item) and not cell._take_own(item) else opened(item)


def call_handler(
    cell: Cell, envelope: Envelope, handler: Callable[[Any, Any], Any] | None = None
) -> bool:
    """Call the actor's handler, or one that wraps it. Returns False if it has failed."""
    message, sender, reply = envelope
    try:
        result = (handler or cell.handler())(message, sender)
        if result is not None or reply is not None:
            conclude(cell, envelope, result)
    except BaseException as error:  # noqa: BLE001  # the handler's, see `failed`
        cell._scheduled = False
        failed(cell, envelope, error)
        return False
    return True


def conclude(cell: Cell, item: Any, result: Any) -> None:
    """Deal with a handler that has returned an awaitable, or whose message was an ask."""
    if result is not None and hasattr(result, "__await__"):
        cell._flags |= BUSY
        cell._started_at = cell._dispatcher.clock()
        # The task clears the cell's fields itself when it ends, so it needs no callback.
        task = cell.system._handlers.start(_drive(cell, item, result), cell._next_context())
        if task is not None:
            cell._task = task
            if cell._flags & CONTROL:
                limit_if_ending(cell)
        elif cell._queue:
            cell.end_batch()  # the turn runs in a context that the task's copy has replaced
    else:
        reply(cell, enveloped(item), result)


def reply(cell: Cell, envelope: Envelope, result: Any) -> None:
    """Reply to an ask with the handler's result, unless it gets a reply in another way (`reply`,
    `defer_reply`).
    """
    reply = envelope[2]
    if cell._replied:
        cell._replied = False
    elif reply is not None:
        if reply.done():
            cell.system._late_reply(cell, envelope[0])
        else:
            reply.set_result(result)
            if type(result) is type and "__wire_name__" in vars(result):
                cell.system._log.class_as_reply(cell, result, envelope[0])


async def _drive(cell: Cell, item: Any, awaitable: Awaitable[Any]) -> None:
    """Finish a waiting handler, then handle further messages while the flags allow it."""
    envelope = enveloped(item)
    error: BaseException | None = None
    uncommon: Any = None  # an item of four parts, which ends the task
    task = cell._task = asyncio.current_task()
    try:
        dispatcher = cell._dispatcher
        result = await dispatcher.watched(cell, awaitable)
        if cell._task is not task:
            return  # it was abandoned, see `shutdown_limit`
        reply(cell, envelope, result)
        queue = cell._queue
        for _ in range(dispatcher.batch):
            if cell._flags != BUSY or not queue:
                break
            cell._current = item = queue.popleft()
            envelope = enveloped(item)
            cell._started_at = dispatcher.clock()
            cell._processed += 1
            if type(item) is tuple and len(item) != 3:
                uncommon = item
                break
            message, sender, answer = envelope
            result = cell.handler()(message, sender)
            if result is not None and hasattr(result, "__await__"):
                result = await dispatcher.watched(cell, result)
                if cell._task is not task:
                    return
            elif dispatcher.times is not None:
                dispatcher.times.note(cell._cls, 1, dispatcher.clock() - cell._started_at)
            if answer is not None:
                reply(cell, envelope, result)
    except BaseException as raised:  # noqa: BLE001  # the handler's, see `failed`
        if cell._task is not task:
            return
        is_cancelled = isinstance(raised, asyncio.CancelledError)
        error = _interrupted(cell, envelope, raised) if is_cancelled else raised
    _after_task(cell, envelope, error, uncommon)


def _after_task(cell: Cell, envelope: Envelope, error: BaseException | None, uncommon: Any) -> None:
    cell._task = None
    cell._flags &= ~BUSY
    try:
        if error is not None and not isinstance(error, asyncio.CancelledError):
            failed(cell, envelope, error)
            return
        if uncommon is not None and not deliver(cell, uncommon):
            return
    finally:
        if not cell._flags & BUSY:  # else the handler of `uncommon` has started to wait
            cell._current = None
    cell._after_messages()
    cell._reschedule()
    if error is not None:
        raise error


def _interrupted(cell: Cell, envelope: Envelope, cancelled: BaseException) -> BaseException | None:
    """Return the meaning of a CancelledError: None after a kill or a time limit, the error itself
    if the task was cancelled from outside, or `HandlerCancelled` if the handler raised it.
    """
    is_wanted = cell._reason == KILLED or cell._limit.cancelled is cell._task
    if not is_wanted and not cancelled_from_outside():
        return _leaked(cell, envelope[0], cancelled)
    cell._replied = False
    if is_wanted:
        reject(envelope[2], cell._interruption())
        return None
    reject(envelope[2], ActorStopped(cell.address, KILLED))
    transitions.stop(cell, KILLED)
    return cancelled


def _leaked(cell: Cell, message: Any, cancelled: BaseException) -> HandlerCancelled:
    error = HandlerCancelled(cell.address, type(message).__name__)
    error.__cause__ = cancelled
    return error


def failed(cell: Cell, item: Any, error: BaseException) -> None:
    """Reject the ask with the handler's exception, then let the supervisor decide."""
    message, _, reply = enveloped(item)
    exits = isinstance(error, EXITS)
    if isinstance(error, asyncio.CancelledError):
        error = _leaked(cell, message, error)
    elif exits:
        error = exited(cell, message, error)
    cell._replied = False
    if transitions.own_strategy(cell) is None or cell.is_guest:
        reject(reply, error)
    else:  # of a `Component`, whose callers expect only documented errors
        reject(reply, ActorStopped(cell.address, "restarted", error))
    _unstash_failing(cell)
    transitions.fail(cell, error, message)
    cell._after_messages()
    cell._reschedule()
    if exits:
        assert error.__cause__ is not None
        raise error.__cause__


def _unstash_failing(cell: Cell) -> None:
    """Take the failed message out of the stash, if its handler stashed it before the exception."""
    stash = cell._rare.stash if cell._rare is not None else None
    if stash and stash[-1] is cell._current:
        stash.pop()


def exited(cell: Cell, message: Any, error: BaseException) -> HandlerExited:
    """Return the error that asker and supervisor get for a SystemExit."""
    seen = HandlerExited(cell.address, type(message).__name__, error)
    seen.__cause__ = error
    return seen

"""Skips or cancels a method with `@handler(cancellable=True)` once the caller of its ask has left.

A caller has *left* if the ask's future is done although the handler has not replied. Pipes and
links end their stand-ins for that future in the same case. So mailboxes, pools and the dispatcher
know nothing of the option: the functions here wrap the method's route.

A handler that is skipped or cancelled raises `CallerLeft`. That passes through the actor's own
`receive`, which would take None for the method's result. The kernel takes it for no failure.

A *cell* is the kernel's object for one actor. A *call* is a run of a concurrent method.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.mailbox import Envelope, opened
from holon_actors.actors.kernel.message import CancellableRequest
from holon_actors.actors.kernel.reasons import CALLER_LEFT
from holon_actors.actors.kernel.running import owns_current_message

if TYPE_CHECKING:
    from holon_actors.actors.kernel.actor import Actor
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.handlers import Function


class CallerLeft(asyncio.CancelledError):
    """Ends the handler of an ask that nobody waits for."""


class WatchedAsk(asyncio.Future[Any]):
    """The future of a cancellable ask, which reports at once that its caller has left.

    asyncio runs the callbacks of a future only later. By then the caller's next message may have
    given an item to the long poll that the caller has just left.
    """

    _watchers: tuple[Callable[[Any], object], ...] = ()

    def cancel(self, msg: Any = None) -> bool:
        is_cancelled = super().cancel(msg)
        self._notify_watchers()
        return is_cancelled

    def set_exception(self, exception: Any, /) -> None:
        super().set_exception(exception)
        self._notify_watchers()

    def _notify_watchers(self) -> None:
        watchers, self._watchers = self._watchers, ()
        for watcher in watchers:
            watcher(self)


def watch_ask(reply: Any, watcher: Callable[[Any], object]) -> None:
    """Call `watcher(reply)` when the caller of an ask leaves, and perhaps at any other end."""
    if isinstance(reply, WatchedAsk) and not reply.done():
        reply._watchers += (watcher,)
    else:
        reply.add_done_callback(watcher)


def skip_if_left(cell: Cell, ask: Envelope) -> None:
    """Make an ask a dead letter, and raise `CallerLeft`, if its caller has left."""
    message, sender, reply = ask
    if reply.done():
        cell.system.dead_letter(message, sender, cell, CALLER_LEFT)
        raise CallerLeft


def run_sync(invoke: Function, actor: Actor, message: Any, sender: Any) -> Any:
    """Call a sync method, unless its caller has left."""
    ask = _find_open_ask(actor._cell)
    if ask is not None:
        skip_if_left(actor._cell, ask)
    return invoke(actor, message, sender)


async def run_async(
    invoke: Function, actor: Actor, message: Any, sender: Any, *, only_starts_call: bool = False
) -> Any:
    """Run an async handler until its caller leaves.

    With `only_starts_call`, the handler waits for a place of a concurrent method. Its ask has not
    begun until then, and so is skipped.
    """
    cell = actor._cell
    ask = _find_open_ask(cell)
    if ask is None:
        return await invoke(actor, message, sender)
    skip_if_left(cell, ask)
    task = asyncio.current_task()
    assert task is not None
    is_cancelled = False

    def cancel() -> None:
        nonlocal is_cancelled
        # `reply` ends the future too. And a second cancellation would end the method's cleanup.
        if not (cell.has_replied or cell.limit.has_cancelled_task):
            is_cancelled = task.cancel()

    try:
        return await _CallerWatch(cell, cancel).await_method(ask, invoke(actor, message, sender))
    except asyncio.CancelledError as cancelled:
        if not is_cancelled:
            raise
        if only_starts_call:
            skip_if_left(cell, ask)
        raise CallerLeft from cancelled
    finally:
        if is_cancelled:
            task.uncancel()  # The task may go on to handle other messages.


async def run_call(invoke: Function, actor: Actor, message: Any, sender: Any) -> Any:
    """Run the call of a concurrent method until its caller leaves."""
    call = actor._cell.calls.stepping
    assert call is not None
    method = invoke(actor, message, sender)
    if call.envelope[2] is None:
        return await method
    return await _CallerWatch(actor._cell, call.cancel).await_method(call.envelope, method)


def _find_open_ask(cell: Cell) -> Envelope | None:
    """Return the current message if it is a cancellable ask that the handler has not taken over."""
    message, _, reply = envelope = opened(cell.current_item)
    if reply is None or cell.has_replied or not owns_current_message(cell):
        return None
    return envelope if isinstance(message, CancellableRequest) else None


class _CallerWatch:
    """Calls `cancel` if an ask ends while the current task awaits its method."""

    __slots__ = ("_cancel", "_cell", "_steps")

    def __init__(self, cell: Cell, cancel: Callable[[], None]) -> None:
        self._cell = cell
        self._cancel: Callable[[], None] | None = cancel
        task = asyncio.current_task()
        assert task is not None
        self._steps: Any = task.get_coro()

    async def await_method(self, ask: Envelope, method: Awaitable[Any]) -> Any:
        """Await the method of an ask, and watch the ask meanwhile."""
        watch_ask(ask[2], self._note_ask_done)
        try:
            return await method
        finally:
            self._cancel = self._steps = None

    def _note_ask_done(self, reply: object) -> None:
        """Any thread may call this."""
        cancel = self._cancel
        if cancel is None:
            return
        if self._cell.dispatcher.on_loop and not self._steps.cr_running:
            cancel()
        else:
            # Within a step of the method's own task, the cancellation could hit a later message.
            self._cell.system.loop.call_soon_threadsafe(self._note_ask_done, reply)

"""Asks from threads that do not run the system's event loop.

The message goes into the mailbox from the calling thread, as with `tell`, so it keeps its place
among the messages of that thread. The kernel replies to an object with the methods of a future.
Here that is an `AskFuture`, or a `BlockedAsk` if the thread waits for nothing else.
"""

from __future__ import annotations

import asyncio
import queue
import threading
from _thread import allocate_lock
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorStopped, AskTimeout
from holon_actors.actors.kernel.asks.reject import reject
from holon_actors.actors.kernel.lifecycle.construction import release_loop
from holon_actors.actors.kernel.running import running_cell

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.ref import ActorRef
    from holon_actors.actors.kernel.system_base import SystemBase


class AskFuture(Future[Any]):
    """The future of an ask. The asker may cancel it at any time, so a reply may come too late."""

    def __init__(self) -> None:
        super().__init__()
        self._cancel_lock = allocate_lock()

    def set_result(self, result: Any) -> None:
        with suppress(InvalidStateError):
            super().set_result(result)

    def set_exception(self, exception: BaseException | None) -> None:
        with suppress(InvalidStateError):
            super().set_exception(exception)

    def result(self, timeout: float | None = None) -> Any:
        """Return the reply, or raise the error. The base class overlooks an error that is false."""
        error = self.exception(timeout)
        if error is None:
            return super().result()
        try:
            raise error
        finally:
            del error, self  # the traceback refers to this frame

    def cancel(self) -> bool:
        """End the ask, unless it has ended. The message may still be handled."""
        if not super().cancel():
            return False
        if self._cancel_lock.acquire(blocking=False):  # the first call only
            self.set_running_or_notify_cancel()  # for `concurrent.futures.wait`
        return True


class BlockedAsk:
    """An ask whose caller blocks its thread. `set_result` and `set_exception` may be called by any
    thread, and only the first call counts.
    """

    __slots__ = ("_callbacks", "_ended", "_outcome")

    def __init__(self) -> None:
        self._callbacks: list[Callable[[Any], object]] | None = None
        self._ended = False
        self._outcome: queue.SimpleQueue[tuple[Any, BaseException | None]] = queue.SimpleQueue()

    def done(self) -> bool:
        """Return True if the ask has ended."""
        return self._ended

    def set_result(self, value: Any) -> None:
        self._end(value, None)

    def set_exception(self, error: BaseException) -> None:
        self._end(None, error)

    def _end(self, value: Any, error: BaseException | None) -> None:
        self._ended = True
        self._outcome.put((value, error))
        if self._callbacks is not None:
            for callback in self._callbacks:
                callback(self)

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        """Call `callback(self)` when the ask has ended. Only for the event loop's thread."""
        if self._ended:
            callback(self)
        elif self._callbacks is None:
            self._callbacks = [callback]
        else:
            self._callbacks.append(callback)

    def give_up(self) -> None:
        """End the ask without a reply. Only for the event loop's thread."""
        if not self._ended:
            self._end(None, None)

    def wait(self, limit_s: float) -> Any:
        """Return the reply or raise the error. Raises `queue.Empty` when the time is over."""
        value, error = self._outcome.get(timeout=min(limit_s, threading.TIMEOUT_MAX))
        if error is None:
            return value
        try:
            raise error
        finally:
            del error  # its traceback has this frame


def reject_anywhere(system: SystemBase, reply: Any, error: BaseException) -> None:
    """End an ask with an error, from any thread. An ask from a thread ends even if the event loop
    has closed.
    """
    if isinstance(reply, AskFuture | BlockedAsk):
        reject(reply, error)  # type: ignore[arg-type]  # has the methods of a future
    else:
        system._on_loop(reject, reply, error)


def post_ask(
    cell: Cell, message: Any, sender: ActorRef[Any] | None, reply: AskFuture | BlockedAsk
) -> None:
    """Put an ask into the mailbox, or end it if the event loop is closed and no reply can come."""
    if cell.system.loop.is_closed():
        error = ActorStopped(cell.address, cell._reason or "shutdown", cell._failure)
        reply.set_exception(error)
    else:
        cell._post((message, sender, reply))


def wait_for_reply(cell: Cell, message: Any, sender: ActorRef[Any] | None, limit_s: float) -> Any:
    """Ask an actor of this system, and block the thread until the reply arrives."""
    release_loop()
    asking = BlockedAsk()
    caller = running_cell(cell.system)
    if caller is not None:
        cell.system._threads.blocked_asks[caller] = (cell, asking)
    try:
        post_ask(cell, message, sender, asking)  # a Ctrl-C may come before it returns
        return asking.wait(limit_s)
    except queue.Empty:
        status = cell._status()
        raise AskTimeout(cell.address, type(message).__name__, limit_s, *status) from None
    finally:
        if caller is not None:
            cell.system._threads.blocked_asks.pop(caller, None)
        if not asking.done():
            cell.system._on_loop(asking.give_up)


def wait_for_future(reply: Future[Any]) -> Any:
    """Block the thread until an ask has ended, and return its reply."""
    release_loop()
    try:
        return reply.result()
    finally:
        reply.cancel()  # after a Ctrl-C no caller waits for the reply


def limit_ask(cell: Cell, message: Any, reply: AskFuture, limit_s: float) -> None:
    """End an ask when its time is over. Only for the event loop's thread."""
    if reply.done():
        return
    system = cell.system
    bucket = system._asks.bucket(limit_s)
    bucket.add(reply, cell, message)  # type: ignore[arg-type]  # has the methods of a future
    reply.add_done_callback(lambda ended: system._on_loop(bucket.discard, ended))


def ask_in_task(ref: ActorRef[Any], asking: Coroutine[Any, Any, Any]) -> AskFuture:
    """Run `asking`, an ask of `ref`, on the event loop. It sends its message there in the order in
    which the calling thread has sent its other messages.
    """
    reply = AskFuture()
    system = ref.system
    loop = system.loop

    def begin() -> None:
        task = system._start_now(_resolve(reply, asking))
        if task is not None:
            reply.add_done_callback(lambda ended: system._on_loop(_cancel, ended, task))

    if system._dispatcher.on_loop:
        begin()
        return reply
    try:
        loop.call_soon_threadsafe(begin)
    except RuntimeError:
        asking.close()
        if not loop.is_closed():
            raise
        reply.set_exception(ActorStopped(ref.address, "shutdown"))
    return reply


async def _resolve(reply: AskFuture, asking: Coroutine[Any, Any, Any]) -> None:
    try:
        reply.set_result(await asking)
    except asyncio.CancelledError:
        reply.cancel()
        raise
    except Exception as error:  # noqa: BLE001  # raised again for the asker
        reply.set_exception(error)


def _cancel(reply: Future[Any], task: asyncio.Task[None]) -> None:
    if reply.cancelled():
        task.cancel()


def gathered(parts: Sequence[Future[Any]]) -> AskFuture:
    """Return a future for the list of the replies to several asks, or for their first error."""
    whole = AskFuture()

    def part_ended(part: Future[Any]) -> None:
        if part.cancelled():
            whole.cancel()
        elif (error := part.exception()) is not None:
            whole.set_exception(error)
        elif not whole.done() and all(other.done() for other in parts):
            whole.set_result([other.result() for other in parts])

    def whole_ended(_: object) -> None:
        if whole.cancelled():
            for part in parts:
                part.cancel()

    whole.add_done_callback(whole_ended)
    for part in parts:
        part.add_done_callback(part_ended)
    return whole

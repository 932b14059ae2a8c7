"""Proxies for askers and watchers on other nodes, and the asks of Holon's own protocols.

The kernel uses an `AskerProxy` as the future of an ask, and a `WatcherProxy` as the watching actor.
The proxies have only those methods that the kernel calls.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from holon_transports import CodecError
from holon_transports.codec import wire_name

from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Signal, Terminated
from holon_actors.actors.kernel.watchers import Watcher

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.remote.conversation import Conversation


_PROTOCOLS = ("holon.admin.", "holon.cluster.", "holon.mesh.", "holon.raft.", "holon.work.")


class AskerProxy:
    """A proxy for the future that an asker on another node awaits."""

    __slots__ = ("_callbacks", "_conversation", "_deadline", "_done", "ask")

    def __init__(self, conversation: Conversation, ask: int, deadline: float | None) -> None:
        self._conversation = conversation
        self._done = False
        self._deadline = deadline
        self._callbacks: list[Callable[[Any], object]] | None = None
        self.ask = ask

    def done(self) -> bool:
        """Return True if no reply is needed any more: it was given, the deadline has passed, or the
        link to the asker's node is lost.
        """
        if self._done or self._conversation.over:
            return True
        deadline = self._deadline
        late = deadline is not None and self._conversation.clock() > deadline
        if late:
            self._finish()
        return late

    def set_result(self, value: Any) -> None:
        conversation = self._conversation
        if self._callbacks is None:  # `_finish`, inlined, as most replies end here
            self._done = True
            conversation.askers.pop(self.ask, None)
        else:
            self._finish()
        conversation.answer(self.ask, value)

    def set_exception(self, error: BaseException) -> None:
        self._finish()
        self._conversation.fail(self.ask, error)

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        if self._done:
            callback(self)
            return
        if self._callbacks is None:
            self._callbacks = []
        self._callbacks.append(callback)

    def _finish(self) -> None:
        if self._done:
            return
        self._done = True
        self._conversation.forget_asker(self)
        if self._callbacks is not None:
            callbacks, self._callbacks = self._callbacks, None
            for callback in callbacks:
                callback(self)

    def drop(self) -> None:
        """End the ask without a reply."""
        self._finish()


class WatcherProxy(Watcher):
    """A proxy for all actors of another node that watch `target`."""

    __slots__ = ("_conversation", "_watch", "target")

    def __init__(self, conversation: Conversation, watch: int, target: ActorRef[Any]) -> None:
        self._conversation = conversation
        self._watch = watch
        self.target = target

    def _signal(self, signal: Signal, sender: Cell | None = None) -> None:
        if isinstance(signal, Terminated):
            self._conversation.terminated(self._watch, signal.reason)

    def cancel(self) -> None:
        """Stop watching."""
        self.target._remove_watcher(self)  # type: ignore[arg-type]  # see the module


# Recognizes the asks of Holon's own protocols, and lets their senders take turns on a full link.
#
# See `flow_control` for the rules.


def _is_own(cls: type) -> bool:
    return (wire_name(cls) or "").startswith(_PROTOCOLS)


# Returns whether a class is a message of one of Holon's protocols.
is_own: Callable[[type], bool] = lru_cache(maxsize=1024)(_is_own)


def mark_undelivered(error: CodecError) -> None:
    """Note in the error of an ask that it is about the message. The mark is sent with it."""
    vars(error)["undelivered"] = True


def is_undelivered(error: CodecError) -> bool:
    """Return whether an ask failed before its actor got it. Older nodes do not report that."""
    return vars(error).get("undelivered") is True


class OwnAskerProxy(AskerProxy):
    """The asker of one of Holon's own messages, whose reply is sent also if the link is full."""

    __slots__ = ()

    def set_result(self, value: Any) -> None:
        self._finish()
        self._conversation.reply_always(self.ask, value)


class WaitingSenders:
    """Senders that wait until `may_send` is true. They resume one at a time and in order, as each
    may fill the link again.
    """

    __slots__ = ("_may_send", "_resuming", "waiting")

    def __init__(self, may_send: Callable[[], bool]) -> None:
        self._may_send = may_send
        self._resuming = False  # the first sender was woken, and has not sent yet
        self.waiting: deque[asyncio.Future[None]] = deque()

    async def wait(self) -> None:
        """Return when earlier senders have had their turn, and `may_send` is true."""
        if not (self.waiting or self._resuming) and self._may_send():
            return
        loop = asyncio.get_running_loop()
        join = self.waiting.append
        while True:
            turn: asyncio.Future[None] = loop.create_future()
            join(turn)
            try:
                await turn
            finally:
                if turn.done() and not turn.cancelled():
                    loop.call_soon(self._next)
                elif turn in self.waiting:
                    self.waiting.remove(turn)
            if self._may_send():
                return
            join = self.waiting.appendleft

    def _next(self) -> None:
        self._resuming = False
        self.resume()

    def resume(self) -> None:
        """Wake the first sender, if it may send."""
        while self.waiting and not self._resuming and self._may_send():
            turn = self.waiting.popleft()
            if not turn.done():
                turn.set_result(None)
                self._resuming = True

"""Proxies for askers and watchers on other nodes.

The kernel uses an `AskerProxy` as the future of an ask, and a `WatcherProxy` as the watching actor.
The proxies have only those methods that the kernel calls.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Signal, Terminated
from holon_actors.actors.kernel.watchers import Watcher

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell
    from holon_actors.actors.remote.conversation import Conversation

__all__ = ["AskerProxy", "WatcherProxy"]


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

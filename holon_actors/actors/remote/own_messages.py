"""Recognizes the asks of Holon's own protocols, and lets their senders take turns on a full link.

See `flow_control` for the rules.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from holon_transports import CodecError
from holon_transports.codec import wire_name

from holon_actors.actors.remote.proxies import AskerProxy

__all__ = ["OwnAskerProxy", "Turns", "is_own", "is_undelivered", "mark_undelivered"]

_PROTOCOLS = ("holon.admin.", "holon.cluster.", "holon.mesh.", "holon.raft.", "holon.work.")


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
        self._conversation.answer_always(self.ask, value)


class Turns:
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

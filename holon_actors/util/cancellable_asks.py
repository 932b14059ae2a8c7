"""Lets a server see that a flow awaits an ask of a method with `cancellable=True`.

A served call usually goes on when its client hangs up. But such a method has declared that its work
ends with its caller, as a long poll must. Actors know nothing of servers, so both meet in a context
variable.
"""

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any


class CancellableAsks:
    """The cancellable asks of one call. It has no constructor, as most calls never use it."""

    _replies: tuple[asyncio.Future[Any], ...] = ()
    _on_ask: Callable[[], object] | None = None

    @property
    def are_awaited(self) -> bool:
        """True while one of the asks has no reply."""
        return not all(reply.done() for reply in self._replies)

    def add(self, reply: asyncio.Future[Any]) -> None:
        """Note an ask. Any thread may call this."""
        self._replies += (reply,)
        reply.add_done_callback(self._discard)
        if self._on_ask is not None:
            self._on_ask()

    def watch(self, on_ask: Callable[[], object] | None) -> None:
        """Call `on_ask` at each further ask, in the thread of that ask. None ends this."""
        self._on_ask = on_ask

    def _discard(self, reply: asyncio.Future[Any]) -> None:
        self._replies = tuple(other for other in self._replies if other is not reply)


current_asks: ContextVar[CancellableAsks | None] = ContextVar(
    "holon_cancellable_asks", default=None
)


def note_cancellable_ask(reply: asyncio.Future[Any]) -> None:
    """Report the future of a cancellable ask to the served call that makes it, if there is one."""
    asks = current_asks.get()
    if asks is not None:
        asks.add(reply)

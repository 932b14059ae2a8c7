"""Ends the servers of a process when a signal asks for it.

Only `run()` of a server uses this. Servers that are started in another way leave signals alone.
"""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from types import FrameType
from typing import Any

from holon_actors.util.fork_signals import ParentHandler

__all__ = ["wait_for_signal"]

SIGNALS = (signal.SIGINT, signal.SIGTERM)


class _Handler(ParentHandler):
    """Notifies one server of a signal, and then the handlers that were installed before."""

    def __init__(self, ended: asyncio.Event, previous: Any) -> None:
        self._loop = asyncio.get_running_loop()
        self._ended = ended
        self.previous = previous
        self.active = True

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if self.active:
            self._loop.call_soon_threadsafe(self._ended.set)
        if isinstance(self.previous, _Handler):
            self.previous(number, frame)


async def wait_for_signal() -> None:
    """Wait for SIGTERM or Ctrl-C. Once all servers know of the first signal, a second one has its
    usual effect.

    Outside of the main thread, where Python handles no signals, this waits until it is cancelled.
    """
    ended = asyncio.Event()
    with ExitStack() as handlers:
        if threading.current_thread() is threading.main_thread():
            for number in SIGNALS:
                handlers.enter_context(_handled(number, ended))
        await ended.wait()


@contextmanager
def _handled(number: int, ended: asyncio.Event) -> Iterator[None]:
    handler = _Handler(ended, signal.getsignal(number))
    signal.signal(number, handler)
    try:
        yield
    finally:
        handler.active = False
        # Servers may end in any order: the handler of one that goes on stays.
        current: Any = signal.getsignal(number)
        while isinstance(current, _Handler) and not current.active:
            current = current.previous
        signal.signal(number, current)

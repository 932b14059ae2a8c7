"""Ends the servers of a process when a signal asks for it.

Only `run()` of a server handles signals. Servers that are started in another way at most observe
them.
"""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import FrameType
from typing import Any

from holon_actors.util.fork_signals import ParentHandler

__all__ = ["observing_signals", "wait_for_signal"]

SIGNALS = (signal.SIGINT, signal.SIGTERM)


class _Handler(ParentHandler):
    """Notifies one server of a signal, and then the handlers that were installed before."""

    def __init__(self, notify: Callable[[], None], previous: Any, *, observes: bool) -> None:
        self._loop = asyncio.get_running_loop()
        self._notify = notify
        self._observes = observes  # else it replaces a handler that is not Holon's
        self.previous = previous
        self.active = True

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if self.active and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._notify)
        if self._observes or isinstance(self.previous, _Handler):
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
                handlers.enter_context(_handled(number, ended.set, observes=False))
        await ended.wait()


@contextmanager
def observing_signals(notify: Callable[[], None]) -> Iterator[None]:
    """Call a function in the event loop at each SIGTERM or Ctrl-C that the program handles. The
    signal keeps its effect. Outside of the main thread this does nothing.
    """
    with ExitStack() as handlers:
        if threading.current_thread() is threading.main_thread():
            for number in SIGNALS:
                if callable(signal.getsignal(number)):
                    handlers.enter_context(_handled(number, notify, observes=True))
        yield


@contextmanager
def _handled(number: int, notify: Callable[[], None], *, observes: bool) -> Iterator[None]:
    handler = _Handler(notify, signal.getsignal(number), observes=observes)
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

"""Keeps SIGHUP from killing a server that has no `--processes`.

The signal has two meanings. If the terminal has closed, the server shuts down gracefully. Otherwise
an operator has probably asked for a reload, and the server says that it cannot do that.
Windows has no such signal.
"""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

from holon_actors.cli.servers.logs import notice
from holon_actors.util.posix import IS_POSIX

_NOTICE = "SIGHUP: continuing with the same code and options; only `--processes` reloads"


class _Hangup:
    """Starts a graceful shutdown if the terminal of the process has closed, and else continues."""

    def __init__(self) -> None:
        self._terminals = [descriptor for descriptor in (0, 1, 2) if os.isatty(descriptor)]
        self._is_stopping = False

    def __call__(self, number: int, frame: FrameType | None) -> None:
        # A descriptor stops being a terminal when its terminal has closed.
        if all(map(os.isatty, self._terminals)):
            notice(_NOTICE)
        elif not self._is_stopping:
            # Both the kernel and the shell send SIGHUP, and a second SIGTERM would skip the drain.
            self._is_stopping = True
            signal.raise_signal(signal.SIGTERM)


@contextmanager
def surviving_hangups() -> Iterator[None]:
    """Handle SIGHUP during the block, unless it is ignored, as under `nohup`. A flow file that sets
    its own handler replaces this one.
    """
    if not IS_POSIX or threading.current_thread() is not threading.main_thread():
        yield
        return
    previous_handler = signal.getsignal(signal.SIGHUP)
    if previous_handler == signal.SIG_DFL:
        signal.signal(signal.SIGHUP, _Hangup())
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGHUP})
    try:
        yield
    finally:
        if previous_handler is not None:
            signal.signal(signal.SIGHUP, previous_handler)


def hold_hangups() -> None:
    """Keep SIGHUP pending across an `exec`, until the next program handles it."""
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP})

"""SIGHUP for a server without `--processes`, which it would otherwise kill at once."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

from holon_actors.cli.servers.logs import notice

_NOTICE = "SIGHUP: continuing with the same code and options; only `--processes` reloads"


class _Hangup:
    """Starts a graceful shutdown if the terminal of the process has closed, and else continues."""

    def __init__(self) -> None:
        self._terminals = [descriptor for descriptor in (0, 1, 2) if os.isatty(descriptor)]
        self._is_stopping = False

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if all(map(os.isatty, self._terminals)):
            notice(_NOTICE)
        elif not self._is_stopping:  # both the kernel and the shell send one
            self._is_stopping = True
            signal.raise_signal(signal.SIGTERM)


@contextmanager
def surviving_hangups() -> Iterator[None]:
    """Handle SIGHUP during the block, unless it is ignored, as under `nohup`. A flow file that sets
    its own handler replaces this one.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = signal.getsignal(signal.SIGHUP)
    if before == signal.SIG_DFL:
        signal.signal(signal.SIGHUP, _Hangup())
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGHUP})
    try:
        yield
    finally:
        if before is not None:
            signal.signal(signal.SIGHUP, before)


def hold_hangups() -> None:
    """Keep SIGHUP pending across an `exec`, until the next program handles it."""
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP})

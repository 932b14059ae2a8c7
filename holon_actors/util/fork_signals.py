"""Keeps Holon's SIGTERM handlers out of the processes that user code forks.

`multiprocessing.Pool` ends its processes with SIGTERM, and waits for them. With an inherited
handler that starts a graceful shutdown, it would wait forever.
"""

from __future__ import annotations

import os
import signal
import threading
from abc import ABC, abstractmethod
from types import FrameType

__all__ = ["ParentHandler"]

_TERM = {signal.SIGTERM}
_forking = threading.local()  # `mask`: the thread's signal mask, if it was changed for a fork


class ParentHandler(ABC):
    """Base class of signal handlers. In a forked process, SIGTERM has its default effect."""

    @abstractmethod
    def __call__(self, number: int, frame: FrameType | None) -> None:
        """Handle a signal."""


def _block() -> None:
    # Python drops a signal that reaches the new process before its handler is removed.
    is_ours = isinstance(signal.getsignal(signal.SIGTERM), ParentHandler)
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _TERM) if is_ours else None


def _unblock() -> None:
    if (mask := getattr(_forking, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _remove_handler() -> None:
    if isinstance(signal.getsignal(signal.SIGTERM), ParentHandler):
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    _unblock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_remove_handler)

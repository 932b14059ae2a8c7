"""Keeps a process that user code forks from inheriting a name, random state or SIGTERM handlers.

`multiprocessing.Pool` ends its processes with SIGTERM, and waits for them. With an inherited
handler that starts a graceful shutdown, it would wait forever.
"""

from __future__ import annotations

import os
import signal
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from types import FrameType
from typing import TYPE_CHECKING
from weakref import WeakSet

if TYPE_CHECKING:
    from random import Random

_TERM = {signal.SIGTERM}
_forking = threading.local()  # `mask`: the thread's signal mask, if it was changed for a fork
_PROGRAM = os.urandom(8).hex()
_rngs: WeakSet[Random] = WeakSet()


def this_process() -> str:
    """Return a name that no other process has. Do not store it, as a fork would inherit it."""
    return f"{os.getpid()}-{_PROGRAM}"


def new_rng() -> Random:
    """Return a generator that draws other numbers in a forked child."""
    import random  # noqa: PLC0415  # every flow imports this module

    rng = random.Random()  # noqa: S311  # not for secrets
    _rngs.add(rng)
    return rng


def _reseed() -> None:
    for rng in _rngs:
        rng.seed()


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
    mask = getattr(_forking, "mask", None)
    if mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _remove_handler() -> None:
    if isinstance(signal.getsignal(signal.SIGTERM), ParentHandler):
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    _unblock()


def register_at_fork(**hooks: Callable[[], object]) -> None:
    """Call `os.register_at_fork`, unless the system has no fork."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(**hooks)


register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_remove_handler)
register_at_fork(after_in_child=_reseed)

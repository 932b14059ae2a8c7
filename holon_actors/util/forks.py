"""Keeps a process that user code forks from inheriting what only its parent can use.

A fork copies locks, but not the threads that hold them, so the child would wait for such a lock for
ever. Holon's threads take the locks of the codec, of imports and of `cached_property`. So a fork
first pauses Holon's event loops between two callbacks, where they hold none (`pause_during_forks`).
Then it waits for the locks that the threads of flows take too (`hold_during_forks`).

The child also gets a name and random numbers of its own, and no SIGTERM handlers.
`multiprocessing.Pool` ends its processes with SIGTERM, and waits for them. With an inherited
handler that starts a graceful shutdown, it would wait forever.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from types import FrameType
from typing import TYPE_CHECKING, NamedTuple
from weakref import WeakSet

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop
    from random import Random

# Python never frees the hooks of forks, nor what they reach, such as a user's registered classes
# and their globals. A file that is open there would never be flushed. But the exit empties each
# module that is still alive, and this reference keeps all of Holon's alive.
_PACKAGE = sys.modules["holon_actors"]

_TERM = {signal.SIGTERM}
_forking = threading.local()  # `mask`: the thread's signal mask, if it was changed for a fork
_PROGRAM = os.urandom(8).hex()
_rngs: WeakSet[Random] = WeakSet()

# A fork waits only this long for a loop, which may itself be waiting for the thread that forks.
_LOOP_WAIT_S = 0.1
# A paused loop goes on after this time, or after its `wait_s` if that is longer. Another library's
# fork handler may be waiting for the loop.
_PAUSE_MAX_S = 1.0
# This limit ends a deadlock in which the holder of a lock waits for the thread that forks.
_LOCK_WAIT_S = 30.0


class _PausedLoop(NamedTuple):
    """The thread of a loop that forks pause, and the arguments of `pause_during_forks`."""

    thread: threading.Thread
    wait_s: float
    on_busy: Callable[[], object] | None


class _Fork(NamedTuple):
    """What a fork that is in progress has to release."""

    is_over: threading.Event
    held_locks: list[threading.RLock]


_loops: dict[AbstractEventLoop, _PausedLoop] = {}
_locks: list[threading.RLock] = []
_forks: dict[int, _Fork] = {}  # by the id of the thread that forks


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


def pause_during_forks(
    loop: AbstractEventLoop,
    thread: threading.Thread,
    *,
    owner: str,
    wait_s: float = _LOOP_WAIT_S,
    on_busy: Callable[[], object] | None = None,
) -> None:
    """Let later forks happen between two callbacks of a loop, for as long as its thread lives.

    Call this once the loop's `owner`, such as "Engine", has started. If the loop is still busy
    after `wait_s` seconds, the fork calls `on_busy` and goes on.
    """
    from holon_actors.util.loops.green_threads import threads_are_green  # noqa: PLC0415  # loads asyncio

    if threads_are_green():  # A greenlet continues in the child, and releases its locks there.
        return
    for known_loop, known in _loops.copy().items():
        if not known.thread.is_alive():
            _loops.pop(known_loop, None)
    # A loop with several owners gets the longest of their waits.
    if loop not in _loops or _loops[loop].wait_s < wait_s:
        _loops[loop] = _PausedLoop(thread, wait_s, on_busy)
    _register_handlers(owner)


def hold_during_forks(lock: threading.RLock) -> None:
    """Make each fork wait for a lock. A child would inherit it locked, with half-done changes."""
    _locks.append(lock)
    _register_handlers("locks")


@cache
def _register_handlers(_owner: str) -> None:
    """Register the handlers once more, so that they run before those of the owner's modules.

    Python runs the newest handler first. A loop could not reach its pause if the handler of a store
    or of `logging` had already taken its lock.
    """
    register_at_fork(before=_start_fork, after_in_parent=_end_fork, after_in_child=_leave_parent)


def _start_fork() -> None:
    if threading.get_ident() in _forks:  # A newer registration has run.
        return
    fork = _Fork(threading.Event(), [])
    _forks[threading.get_ident()] = fork
    # A loop that holds one of the locks is certainly at work, so it is worth the longer wait.
    free_locks = []
    for lock in _locks:
        if lock.acquire(timeout=_LOCK_WAIT_S):
            lock.release()
            free_locks.append(lock)
    for loop, paused in _loops.copy().items():
        if paused.thread.is_alive() and paused.thread is not threading.current_thread():
            _pause(loop, paused, fork.is_over)
    fork.held_locks.extend(lock for lock in free_locks if lock.acquire(timeout=_LOCK_WAIT_S))


def _pause(loop: AbstractEventLoop, paused: _PausedLoop, is_over: threading.Event) -> None:
    is_paused = threading.Event()

    def wait_for_fork() -> None:
        is_paused.set()
        is_over.wait(max(_PAUSE_MAX_S, paused.wait_s))

    with suppress(RuntimeError):  # The loop has just closed.
        loop.call_soon_threadsafe(wait_for_fork)
        if not is_paused.wait(paused.wait_s) and paused.on_busy is not None:
            paused.on_busy()


def _end_fork() -> None:
    fork = _forks.pop(threading.get_ident(), None)
    if fork is not None:
        for lock in fork.held_locks:
            lock.release()
        fork.is_over.set()


def _leave_parent() -> None:
    # `is_over` is not set here, because a thread of the parent may have held its lock.
    fork = _forks.get(threading.get_ident())
    if fork is not None:
        for lock in fork.held_locks:
            lock.release()
    _forks.clear()
    _loops.clear()


register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_remove_handler)
register_at_fork(after_in_child=_reseed)

"""Pauses the store's event loop while Celery's worker forks a process for its pool.

A fork copies locks, but not the threads that hold them. The loop takes locks that tasks need too,
such as those of the codec and of imports, and a task would wait for such a copy for ever. Between
two callbacks the loop holds none, so the fork happens there.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from functools import cache

from holon_actors.util.forks import register_at_fork
from holon_actors.util.loops.green_threads import threads_are_green

_WAIT_S = 30.0  # The loop may be waiting for a lock of the thread that forks.

_log = logging.getLogger("holon_actors.celery")


@cache
def pause_during_forks(loop: asyncio.AbstractEventLoop) -> None:
    """Make each later fork wait for a loop, from which this is called.

    Python runs the newest fork handler first. So the loop pauses before the handlers of the store
    and of `logging` take their locks.
    """
    if not threads_are_green():  # A greenlet continues in the child, and releases its locks there.
        pause = _Pause(loop)
        register_at_fork(before=pause.start, after_in_parent=pause.stop)


class _Pause:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._loop_thread = threading.current_thread()
        self._has_forked: dict[int, threading.Event] = {}  # By the id of the thread that forks.

    def start(self) -> None:
        # A forked process inherits this handler, but not the thread.
        if not self._loop_thread.is_alive() or self._loop_thread is threading.current_thread():
            return
        is_paused = threading.Event()
        has_forked = threading.Event()
        self._has_forked[threading.get_ident()] = has_forked

        def wait_for_fork() -> None:
            is_paused.set()
            has_forked.wait(_WAIT_S)

        self._loop.call_soon_threadsafe(wait_for_fork)
        if not is_paused.wait(_WAIT_S):
            _log.warning("a process is forked while the store's thread is busy, and may hang")

    def stop(self) -> None:
        has_forked = self._has_forked.pop(threading.get_ident(), None)
        if has_forked is not None:
            has_forked.set()

"""Hides Holon's event loop from code that runs a loop of its own.

Thespian calls a handler outside of any event loop, so the handler may call `asyncio.run`. Here a
handler is called by Holon's loop, and asyncio allows one running loop in a thread. Holon's loop
makes no progress during the call anyway, so asyncio can be told that none is running.
"""

import asyncio
import threading
import weakref
from collections.abc import Iterator
from contextlib import contextmanager

from holon_actors.util.loops.asyncio_private import (
    enter_task,
    leave_task,
    running_loop,
    set_running_loop,
)

# These errors are all a plain RuntimeError, so only their texts tell them apart.
_LOOP_IS_RUNNING = (
    "cannot be called from a running event loop",
    "while another loop is running",
    "event loop is already running",
    "Already running asyncio in this thread",  # from `anyio.run`
)
_LOOP_IS_MISSING = ("no running event loop",)

_of_thread = threading.local()  # `spare`: the thread's `_SpareLoop`


def is_about_running_loop(error: BaseException) -> bool:
    """Return whether an error goes back to the start of a loop within a running one."""
    return _goes_back_to(error, _LOOP_IS_RUNNING)


def is_about_missing_loop(error: BaseException) -> bool:
    """Return whether an error goes back to a call that needs a running loop."""
    return _goes_back_to(error, _LOOP_IS_MISSING)


def _goes_back_to(error: BaseException | None, texts: tuple[str, ...]) -> bool:
    seen = set()
    while error is not None and id(error) not in seen:
        if type(error) is RuntimeError and any(text in str(error) for text in texts):
            return True
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return False


@contextmanager
def as_running(loop: asyncio.AbstractEventLoop | None) -> Iterator[None]:
    """Have asyncio take `loop` for this thread's running loop during the block."""
    before = running_loop()
    if before is loop:
        yield
        return
    # A thread has one current task for all its loops.
    task = None if before is None else asyncio.current_task()
    if task is not None:
        leave_task(task.get_loop(), task)
    set_running_loop(loop)
    try:
        yield
    finally:
        set_running_loop(before)
        if task is not None:
            enter_task(task.get_loop(), task)


@contextmanager
def loop_hidden() -> Iterator[None]:
    """During the block no loop is running, and `asyncio.get_event_loop` returns one that can."""
    with as_running(None):
        try:
            current = asyncio.get_event_loop()
        except RuntimeError:
            current = None
        is_holons = current is not None and current.is_running()
        if current is None or is_holons or current.is_closed():
            asyncio.set_event_loop(_spare_loop())
        try:
            yield
        finally:
            if is_holons:
                asyncio.set_event_loop(current)


class _SpareLoop:
    """Holds an event loop, which is closed when the holder ends with its thread."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        weakref.finalize(self, _close_if_idle, self.loop)


def _close_if_idle(loop: asyncio.AbstractEventLoop) -> None:
    if not loop.is_running():
        loop.close()


def _spare_loop() -> asyncio.AbstractEventLoop:
    spare: _SpareLoop | None = getattr(_of_thread, "spare", None)
    if spare is None or spare.loop.is_closed():
        spare = _of_thread.spare = _SpareLoop()
    return spare.loop

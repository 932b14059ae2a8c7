"""Recognizes *cancel scopes*: `asyncio.timeout` and anyio's `CancelScope`.

A scope cancels only one block of a task. A job must tell that from a cancellation of the whole
task, but `task.cancel()` does not say who calls it. So the functions here look at the calling
frame, for `self` and for public names only. They rely on three things that a scope does:

- On entry it calls `task.cancelling()`. Without that call, as in anyio 4.12, its cancellation
  counts as one from outside of the task.
- On exit it calls `task.uncancel()`, if it has cancelled the task.
- A scope of anyio calls `task.cancel()` for each task that it reaches. It then schedules one of its
  own methods, the *repetition*, which does the same again.

`tests/durable/replay/test_event_loop.py` depends on each of these. anyio is never imported here, so
a job that does not use it is independent of its version. This module is frozen: it exists because
cleanup must be protected from these scopes too, and it adapts no further library.

*Cleanup* is the steps in `except` and `finally` blocks, which a cancellation must not interrupt:
see `cancellations`.
"""

import asyncio
import sys
from types import FrameType, MethodType
from typing import Any

from holon_actors.util.loops.asyncio_private import suspended_frames


def is_anyio_scope(value: object) -> bool:
    """Return whether a value is a `CancelScope`."""
    scope_class = getattr(sys.modules.get("anyio"), "CancelScope", None)
    return scope_class is not None and isinstance(value, scope_class)


def scope_in(frame: FrameType) -> Any:
    """Return the scope whose method runs in a frame, or None."""
    module_name = frame.f_globals.get("__name__", "")
    if not module_name.startswith(("anyio.", "asyncio.")):
        return None
    owner = frame.f_locals.get("self")
    if isinstance(owner, asyncio.Timeout) or is_anyio_scope(owner):
        return owner
    return None


def repeating_scope(callback: object) -> Any:
    """Return the scope of anyio whose repetition a callback is, or None for another callback."""
    if type(callback) is MethodType and is_anyio_scope(callback.__self__):
        return callback.__self__
    return None


def polls_for_cancellation(coroutine: Any) -> bool:
    """Return whether anyio makes a suspended coroutine yield again until it is cancelled."""
    frames = suspended_frames(coroutine)
    return any(frame.f_code.co_name == "checkpoint_if_cancelled" for frame in frames)

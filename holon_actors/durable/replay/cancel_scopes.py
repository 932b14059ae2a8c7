"""Cancel scopes: `asyncio.timeout`, and anyio's `CancelScope`. They cancel only a block of a task.

This has all that a job's loop knows of their private names, and of anyio's threads.
`tests/durable/test_event_loop.py` depends on each one.
"""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from types import FrameType, MethodType, SimpleNamespace
from typing import Any

from holon_actors.durable.replay.tasks import JobTask, suspended_frames

_ANYIO = "anyio._backends._asyncio"


class _Children(dict[object, None]):
    """In place of anyio's set of the scopes within one, whose order would differ in a replay."""

    holon_level: int  # a scope has slots
    add = dict.setdefault

    def discard(self, scope: object) -> None:
        self.pop(scope, None)

    remove = discard


def scope_in(frame: FrameType) -> Any:
    """Return the scope for which a frame acts, or None."""
    is_known = frame.f_globals.get("__name__") in (_ANYIO, "asyncio.timeouts")
    if is_known and frame.f_code.co_qualname.startswith(("CancelScope.", "Timeout.")):
        return frame.f_locals.get("origin") or frame.f_locals["self"]
    return None


def note_entry(task: JobTask, frame: FrameType) -> None:
    """Note the level of a task, if it enters a scope in this frame."""
    if frame.f_code.co_name.endswith("enter__") and (scope := scope_in(frame)) is not None:
        if not isinstance(scope, asyncio.Timeout):
            scope._child_scopes = _Children.fromkeys(scope._child_scopes)
        getattr(scope, "_child_scopes", scope).holon_level = task.level()


def level_of(scope: Any, task: JobTask) -> int:
    """Return the level at which a scope around a task was entered."""
    return getattr(getattr(scope, "_child_scopes", scope), "holon_level", task.base_level)


def host_of(scope: Any) -> Any:
    """Return the task that has entered a cancelled scope, or None once it has left it."""
    if hasattr(scope, "_host_task"):
        return scope._host_task if scope._active else None
    return scope._task if scope._state.name in ("ENTERED", "EXPIRING") else None


def reaches(scope: Any, task: JobTask) -> bool:
    """Return whether a task is in a cancelled scope, and is not shielded from it."""
    if isinstance(scope, asyncio.Timeout):
        return host_of(scope) is task
    inner = sys.modules[_ANYIO]._task_states[task].cancel_scope
    while inner is not None and inner is not scope and not inner.shield:
        inner = inner._parent_scope
    return inner is scope


def is_repetition(callback: object) -> bool:
    """Return True for the callback with which anyio cancels again in each iteration of a loop."""
    return type(callback) is MethodType and callback.__name__ == "_deliver_cancellation"


def polls_for_cancellation(task: Any) -> bool:
    """Return whether anyio lets a task yield until it is cancelled."""
    frames = suspended_frames(task.get_coro().work)
    return any(frame.f_code.co_name == "checkpoint_if_cancelled" for frame in frames)


def replace_anyio_threads() -> bool:
    """Have anyio use the executor of the running loop. Returns False if it is not loaded."""
    if (backend := sys.modules.get(_ANYIO)) is None:
        return False

    def run(item: tuple[Any, ...]) -> None:
        context, function, arguments, future, *_ = item
        idle.append(worker)
        done = future.get_loop().run_in_executor(None, context.run, function, *arguments)
        future.set_result(done.result())

    worker = SimpleNamespace(queue=SimpleNamespace(put_nowait=run))
    idle = deque([worker])
    backend._threadpool_idle_workers.set(idle)
    backend._threadpool_workers.set(set())
    return True

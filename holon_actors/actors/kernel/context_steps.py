"""Runs a coroutine in a context that is not the one of its task."""

from __future__ import annotations

import types
from collections.abc import Coroutine, Generator
from contextvars import Context
from typing import Any, TypeVar

__all__ = ["steps_in"]

T = TypeVar("T")


@types.coroutine
def steps_in(context: Context, work: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
    """Await `work`, each step of which runs in `context`.

    asyncio binds a context to a task when it makes the task. A task that exists already, as those
    of `_tasks.SpareTasks`, can run work of any context by this.
    """
    error: BaseException | None = None
    while True:
        try:
            if error is None:
                wanted = context.run(work.send, None)
            else:
                wanted = context.run(work.throw, error)
        except StopIteration as stop:
            result: T = stop.value
            return result
        error = None
        try:
            yield wanted
        except GeneratorExit:
            context.run(work.close)
            raise
        except BaseException as thrown:  # noqa: BLE001  # goes to the coroutine
            error = thrown

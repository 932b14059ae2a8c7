"""Tasks that wait for jobs of their own.

Such a task holds no slot while it waits, neither in its engine nor at the coordinator. Else as many
of them as there are slots would wait for ever.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TypeVar

from holon_actors.runtime.execution import without_slot
from holon_actors.runtime.nesting import current_execution
from holon_actors.util.loops.asyncio_private import quiet_shield

T = TypeVar("T")


@dataclass(slots=True)
class Nesting:
    """Of a batch that runs on a worker."""

    depth: int  # of its job
    priority: int = 0
    waits: int = 0  # for other jobs, at the moment


current_nesting: ContextVar[Nesting | None] = ContextVar("holon_job_nesting", default=None)


async def waiting_for_job(waiting: Awaitable[T]) -> T:
    """Return the result of `waiting`. A task that runs in this context has no slot until then."""
    nesting, execution = current_nesting.get(), current_execution.get()
    if nesting is None or execution is None:
        return await waiting
    if execution.host.loop is asyncio.get_running_loop():
        return await _counted(nesting, waiting)
    over: Future[None] = Future()  # the task runs in a thread, and its client on another loop
    held = asyncio.run_coroutine_threadsafe(_counted(nesting, _until(over)), execution.host.loop)
    try:
        result = await waiting
    finally:
        if not over.cancelled():
            over.set_result(None)
    await asyncio.wrap_future(held)  # until it has a slot again, or raises if it was cancelled
    return result


async def _until(over: Future[None]) -> None:
    await quiet_shield(asyncio.wrap_future(over))


async def _counted(nesting: Nesting, waiting: Awaitable[T]) -> T:
    async def counting() -> T:
        nesting.waits += 1
        try:
            return await waiting
        finally:
            nesting.waits -= 1

    return await without_slot(counting())

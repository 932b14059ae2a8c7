"""Lets a task start a job of its own and wait for it, without a deadlock.

Such a task gives up its slot while it waits, both in its engine and at the coordinator. Otherwise
waiting tasks could fill all slots, and the jobs that they wait for would never run.

A *slot* is the permission to run: a worker has a fixed number of them. A *batch* is the range of
tasks that a worker has been sent in one message.
"""

import asyncio
from collections.abc import Awaitable
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass

from holon_actors.runtime.execution import without_slot
from holon_actors.runtime.nesting import current_execution
from holon_actors.util.loops.asyncio_private import quiet_shield


@dataclass(slots=True)
class Nesting:
    """What the jobs that the tasks of a batch start need to know about that batch."""

    depth: int  # how deeply the job of the batch is nested itself
    priority: int = 0
    waits: int = 0  # how many tasks of the batch wait for a job at the moment


current_nesting: ContextVar[Nesting | None] = ContextVar("holon_job_nesting", default=None)


async def waiting_for_job[T](waiting: Awaitable[T]) -> T:
    """Return the result of `waiting`. A task that runs in this context has no slot until then."""
    nesting = current_nesting.get()
    execution = current_execution.get()
    if nesting is None or execution is None:
        return await waiting
    if execution.host.loop is asyncio.get_running_loop():
        return await _counted(nesting, waiting)

    # The task runs in a thread, and its client on another loop. So a coroutine on the engine's loop
    # gives up the slot, until `over` is resolved.
    over: Future[None] = Future()
    slot_regained = asyncio.run_coroutine_threadsafe(
        _counted(nesting, _until(over)), execution.host.loop
    )
    try:
        result = await waiting
    finally:
        if not over.cancelled():
            over.set_result(None)
    await asyncio.wrap_future(slot_regained)  # This raises if the task was cancelled meanwhile.
    return result


async def _until(over: Future[None]) -> None:
    await quiet_shield(asyncio.wrap_future(over))


async def _counted[T](nesting: Nesting, waiting: Awaitable[T]) -> T:
    """Await `waiting` without a slot in the engine, and count that wait in `nesting`."""

    async def counting() -> T:
        nesting.waits += 1
        try:
            return await waiting
        finally:
            nesting.waits -= 1

    return await without_slot(counting())

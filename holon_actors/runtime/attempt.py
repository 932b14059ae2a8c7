"""A single attempt of an execution, as run by a thread, a task or the event loop itself.

The caller first calls `begin`, and drops the execution if it returns False. `begin` and a
withdrawal may run at the same time in two threads. `begin` sets `started` before it reads
`withdrawn`, and a withdrawal sets `withdrawn` before it reads `started`, so at least one of them
sees the other.
"""

from __future__ import annotations

import asyncio
from contextvars import Context
from functools import partial
from types import CoroutineType
from typing import Any

from holon_actors.flows.function_calls import PLAIN_CALLS, running_function
from holon_actors.flows.stopping import Stop, stops
from holon_actors.runtime.execution import Execution
from holon_actors.runtime.nesting import current_execution
from holon_actors.runtime.planner import SlotLease
from holon_actors.runtime.trace import SpanRecorder
from holon_actors.util.interrupts import is_from_user

Outcome = tuple[bool, Any]  # (True, result) or (False, error)


def begin(execution: Execution[Any], lease: SlotLease[Execution[Any]], now: float) -> bool:
    """Record the start of an attempt under `lease`. Returns False if the execution was
    withdrawn.
    """
    lease.owner = execution
    lease.since = now
    execution.lease = lease
    execution.attempts += 1
    execution.started = True
    return not execution.withdrawn


def perform(execution: Execution[Any]) -> Any:
    """Run a flow in the calling thread and return its result. An async flow gets its own event
    loop.
    """
    context = context_of(execution)
    result = context.run(_apply, execution, (Stop(_is_withdrawn, in_thread=True),))
    if type(result) is CoroutineType:
        with asyncio.Runner() as runner:
            return runner.run(result, context=context)
    return result


async def drive(execution: Execution[Any]) -> Outcome:
    """Run a flow in the current task, which has the context of the execution.

    Errors are returned and not raised, as a task that raises `SystemExit` would end the loop. Only
    a Ctrl-C of the user is raised.
    """
    try:
        placement = execution.placement
        if placement is not None and placement.opens_first:
            name = execution.flow.meta.name
            await execution.host.resources.open_all_async(placement.resources, name)
        result = _apply(execution, _ON_LOOP)
        if type(result) is CoroutineType or execution.flow.is_async:
            result = await result
    except BaseException as error:
        if is_from_user(error):
            raise
        return False, error  # handed to the caller of the execution
    return True, result


def context_of(execution: Execution[Any]) -> Context:
    """Return the context of this attempt. A retry gets a copy, as the first attempt may still be
    running in the original.
    """
    return execution.context if execution.attempts == 1 else execution.context.copy()


def _is_withdrawn() -> bool:
    execution = current_execution.get()
    return execution is not None and (execution.withdrawn or execution.is_stopping)


_ON_LOOP = (Stop(_is_withdrawn),)


def _apply(execution: Execution[Any], own_stops: tuple[Stop, ...]) -> Any:
    current_execution.set(execution)
    stops.set(own_stops)
    placement = execution.placement
    assert placement is not None
    calls = execution.host.common_resources.function_calls()
    if calls is not PLAIN_CALLS or not placement.is_one_function:
        running_function.set(calls)
    elif running_function.get() is not None:  # that of the flow which has submitted this one
        running_function.set(None)
    apply = placement.apply if execution.trace is None else partial(_apply_traced, execution)
    if calls is PLAIN_CALLS:
        return apply(execution.value)
    return calls.thread_work(apply, execution.value)


def _apply_traced(execution: Execution[Any], value: Any) -> Any:
    assert execution.trace is not None
    assert execution.placement is not None
    clock = execution.host.calls.clock  # that of uvloop counts whole milliseconds
    recorder = SpanRecorder(execution.trace, clock, execution.timed_from, execution.attempts)
    return recorder.run(execution.placement, value)

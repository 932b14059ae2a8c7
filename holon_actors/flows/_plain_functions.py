"""Fast paths for sync functions with one parameter, alone and in a pipe."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from types import CoroutineType
from typing import Any

from holon_actors.flows._body import SyncCall
from holon_actors.flows.errors import FlowOutputError
from holon_actors.flows.function_calls import PLAIN_CALLS, RunningFunction, running_function
from holon_actors.flows.inputs import CALLS

_PARTS = "_holon_plain_function"  # the attribute with the arguments of `sync_of_one`


def sync_of_one(
    function: Callable[..., Any], invoke: SyncCall, label: str, own: RunningFunction
) -> SyncCall:
    """Return the callable of a sync function with one parameter. This is by far the most common
    body, so a call costs only one frame: it does the work of `through_engine` and `PLAIN_CALLS`.
    `invoke` calls it with an input that is not its argument.
    """
    current: Callable[[], Any] = running_function.get

    def run(value: Any) -> Any:
        calls, token = current(), None
        if calls is PLAIN_CALLS:
            token = running_function.set(own)
        elif calls is not None and type(calls) is not RunningFunction:
            return calls.call(own, run, value)
        try:
            result = invoke(value) if type(value) in CALLS else function(value)
        finally:
            if token is not None:
                running_function.reset(token)
        if type(result) is CoroutineType:
            raise never_awaited(label, result)
        return result

    setattr(run, _PARTS, (function, invoke, label, own))
    return run


def inlined_pipe(
    general: SyncCall, calls: Sequence[SyncCall], on_error: Callable[[Exception, int], None]
) -> SyncCall:
    """Return a faster `general`, the callable of a pipe, if all its `calls` are of `sync_of_one`.

    On an engine, it saves a frame and a reset of `running_function` for each stage. `on_error` gets
    an error and the index of its stage.
    """
    if not all(hasattr(call, _PARTS) for call in calls):
        return general
    parts: list[tuple[Callable[..., Any], SyncCall, str, RunningFunction]]
    parts = [getattr(call, _PARTS) for call in calls]
    stages = tuple((at, *part) for at, part in enumerate(parts))
    current, enter = running_function.get, running_function.set

    def run(value: Any) -> Any:
        if current() is not PLAIN_CALLS:
            return general(value)
        at = 0
        try:
            for at, function, invoke, label, own in stages:  # noqa: B007  read by the handler
                enter(own)
                value = invoke(value) if type(value) in CALLS else function(value)
                if type(value) is CoroutineType:
                    raise never_awaited(label, value)
        except Exception as error:
            on_error(error, at)
            raise
        finally:
            enter(PLAIN_CALLS)
        return value

    return run


def never_awaited(label: str, result: Coroutine[Any, Any, Any]) -> FlowOutputError:
    """Close the coroutine that a sync function has returned, and return the error for it."""
    result.close()
    return FlowOutputError(label, "a plain function returned a coroutine: declare it `async def`")

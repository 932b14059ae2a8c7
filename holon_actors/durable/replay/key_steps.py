"""The steps by which a durable function asks a stored actor, or sends to one."""

from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from functools import cache
from typing import Any

from holon_actors.durable.replay.compiling import mark_as_message
from holon_actors.flows import Flow, flow
from holon_actors.flows.calling.engine_hooks import internal

# What the step that begins now does. That must not be a part of its input.
_call: ContextVar[Callable[[str], Awaitable[Any]]] = ContextVar("holon_key_step")


async def run_key_step(
    name: str, ref: object, message: object, call: Callable[[str], Awaitable[Any]]
) -> Any:
    """See `Recorder.step_for_key`."""
    _call.set(call)
    # The digest of a step's input ignores the names of classes, so the name is an argument. If the
    # class was renamed, the job replaces it: see `message_names`.
    return await _make_step(name)(ref, type(message).__name__, message)


@cache
def _make_step(name: str) -> Flow[Any, Any]:
    async def run(ref: Any, kind: str, message: Any) -> Any:
        return await _call.get()(kind)

    step: Flow[Any, Any] = flow(internal(run), name=name, isolation="loop")
    mark_as_message(step)
    return step

"""Passes the text of a model's responses to `job.stream()`.

Responses are streamed where that changes nothing else. A `FallbackModel` is not streamed, because
pydantic-ai then skips its checks of a response. Its text is emitted once the response is accepted.

A *job* is one run of a durable function. `flows.emit` adds a value to the job's output, which
clients read with `job.stream()`.
"""

from collections.abc import AsyncIterable, Iterator
from contextvars import ContextVar
from typing import Any

from pydantic_ai import messages
from pydantic_ai.models import Model
from pydantic_ai.models.fallback import FallbackModel

from holon_actors import flows

# The model of the agent run that is in progress in a job. `HolonDurability.wrap_run` sets it.
model_of_run: ContextVar[object] = ContextVar("holon_model_of_run", default=None)
# True if that run is within the tool of another agent. Its unstreamed responses are not emitted.
is_silent_run: ContextVar[bool] = ContextVar("holon_is_silent_run", default=False)


def has_fallback(model: object) -> bool:
    """Return whether a model is a `FallbackModel`, or wraps one."""
    return any(isinstance(part, FallbackModel) for part in _models_within(model))


def can_stream(model: object) -> bool:
    """Return whether a model can stream its responses. The models of tests often cannot."""
    for part in _models_within(model):
        if getattr(type(part), "request_stream", None) is Model.request_stream:
            return False
        # A `FunctionModel` has the method, but needs a function for it.
        if getattr(part, "stream_function", True) is None:
            return False
    return True


def _models_within(model: object) -> Iterator[object]:
    """Yield the models that handle a request: those below any wrappers, with their fallbacks."""
    wrapped = getattr(model, "wrapped", None)
    if wrapped is not None:
        yield from _models_within(wrapped)
        return
    yield model
    for alternative in getattr(model, "models", ()):
        yield from _models_within(alternative)


async def emit_text(context: object, events: AsyncIterable[object]) -> None:
    """Emit the text of a streamed response as it arrives. It is an `event_stream_handler`."""
    async for event in events:
        match event:
            case (
                messages.PartStartEvent(part=messages.TextPart(content=text))
                | messages.PartDeltaEvent(delta=messages.TextPartDelta(content_delta=text))
            ) if text:
                flows.emit(text)


def emit_whole_text(response: Any) -> None:
    """Emit the text of a finished response, which is given in its stored form."""
    for part in response["parts"]:
        if part["part_kind"] == "text" and part["content"]:
            flows.emit(part["content"])

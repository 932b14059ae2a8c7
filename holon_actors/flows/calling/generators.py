"""Finishes the generators that pass from one stage of a pipe to the next.

A generator's code runs while the next stage reads it, after its own stage has returned. So it may
still hold a resource when the pipe fails, and the pipe has to close it.

A resource with the scope "call" is opened for one call of a function. For a generator function, it
stays open until the generator ends or is closed.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from inspect import isasyncgen, isgenerator
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any

from holon_actors.flows.errors import add_note
from holon_actors.flows.stages import summary_of

if TYPE_CHECKING:
    from holon_actors.flows.combinators.piping import PipeBody

# This module is slow to import. If it is not loaded, no result can have its class.
_STREAMING_RESPONSE_MODULE = "holon_actors.typed_values.streaming_response"


def find_stream(result: object) -> Any:
    """Return the stream that a result is, or that its `Response` has. Return None for no stream."""
    if type(result) is GeneratorType or type(result) is AsyncGeneratorType:
        return result
    module = sys.modules.get(_STREAMING_RESPONSE_MODULE)
    # Another thread may still be importing the module.
    find_streaming_response = getattr(module, "find_streaming_response", None)
    return None if find_streaming_response is None else find_streaming_response(result)


def read_to_end(result: Any) -> Any:
    """Return the result of a stage. A generator is run here, and replaced by its items."""
    return iter(list(result)) if isgenerator(result) else result


def may_hold_resources(pipe: PipeBody) -> bool:
    """Return whether a generator between the stages of a pipe may have a resource open. A pipe that
    fails or is cancelled then closes its generators, as the traceback would keep them open.
    """
    for stage in pipe.stages:
        for resource in summary_of(stage).resources:
            if resource.scope == "call":
                return True
    return False


def close_all(generators: Sequence[Any], error: BaseException) -> None:
    """Close the sync generators, the latest first. Their errors become notes on `error`."""
    for generator in filter(isgenerator, reversed(generators)):
        try:
            generator.close()
        except Exception as other:  # noqa: BLE001
            add_note(error, f"also: {other}")


async def close_all_async(generators: Sequence[Any], error: BaseException) -> None:
    """Close sync and async generators, the latest first."""
    for generator in reversed(generators):
        close_all([generator], error)
        if isasyncgen(generator) and not isinstance(error, GeneratorExit):
            try:
                await generator.aclose()
            except Exception as other:  # noqa: BLE001
                add_note(error, f"also: {other}")

"""Generators that pass from one stage of a pipe to the next. Their code runs while the next stage
reads them, after their own stage has returned.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from inspect import isasyncgen, isgenerator
from typing import TYPE_CHECKING, Any

from holon_actors.flows.errors import add_note
from holon_actors.flows.stages import summary_of

if TYPE_CHECKING:
    from holon_actors.flows.combinators.piping import PipeBody

__all__ = ["closing_inputs", "read_to_end"]

Call = Callable[[Any], Any]


def read_to_end(result: Any) -> Any:
    """Return the result of a stage. A generator is run here, and replaced by its items."""
    return iter(list(result)) if isgenerator(result) else result


def closing_inputs(pipe: PipeBody, calls: Sequence[Call]) -> Sequence[Call]:
    """Return the callables of a pipe's stages. One that fails closes the generator that it was
    reading, if that may have a resource open: the traceback would otherwise keep it open.
    """
    needed = (each for stage in pipe.stages for each in summary_of(stage).resources)
    if not any(each.scope == "call" for each in needed):
        return calls
    return [calls[0], *map(_closing_async if pipe.is_async else _closing, calls[1:])]


def _closing(call: Call) -> Call:
    def run(value: Any) -> Any:
        try:
            return call(value)
        except Exception as error:
            _close(value, error)
            raise

    return run


def _closing_async(call: Call) -> Call:
    async def run(value: Any) -> Any:
        try:
            return await call(value)
        except Exception as error:
            if isasyncgen(value):
                try:
                    await value.aclose()
                except Exception as other:  # noqa: BLE001  # the first error counts
                    add_note(error, f"also: {other}")
            _close(value, error)
            raise

    return run


def _close(value: Any, error: Exception) -> None:
    if isgenerator(value):
        try:
            value.close()
        except Exception as other:  # noqa: BLE001  # the first error counts
            add_note(error, f"also: {other}")

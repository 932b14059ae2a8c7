"""Generators that pass from one stage of a pipe to the next. Their code runs while the next stage
reads them, after their own stage has returned.
"""

from __future__ import annotations

from collections.abc import Sequence
from inspect import isasyncgen, isgenerator
from typing import TYPE_CHECKING, Any

from holon_actors.flows.errors import add_note
from holon_actors.flows.stages import summary_of

if TYPE_CHECKING:
    from holon_actors.flows.combinators.piping import PipeBody


def read_to_end(result: Any) -> Any:
    """Return the result of a stage. A generator is run here, and replaced by its items."""
    return iter(list(result)) if isgenerator(result) else result


def may_hold_resources(pipe: PipeBody) -> bool:
    """Return whether a generator between the stages of a pipe may have a resource open. A pipe that
    fails or is cancelled then closes its generators, as the traceback would keep them open.
    """
    needed = (each for stage in pipe.stages for each in summary_of(stage).resources)
    return any(each.scope == "call" for each in needed)


def close_all(generators: Sequence[Any], error: BaseException) -> None:
    """Close the sync ones of these generators, the latest first."""
    for each in filter(isgenerator, reversed(generators)):
        try:
            each.close()
        except Exception as other:  # noqa: BLE001  # the first error counts
            add_note(error, f"also: {other}")


async def close_all_async(generators: Sequence[Any], error: BaseException) -> None:
    """Close sync and async generators, the latest first."""
    for each in reversed(generators):
        close_all([each], error)
        if isasyncgen(each) and not isinstance(error, GeneratorExit):
            try:
                await each.aclose()
            except Exception as other:  # noqa: BLE001  # as above
                add_note(error, f"also: {other}")

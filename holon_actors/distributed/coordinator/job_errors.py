"""The errors with which a coordinator fails jobs, in the form in which they are sent."""

from __future__ import annotations

from typing import Any

from holon_actors.actors.remote.error_codec import describe
from holon_actors.distributed.errors import PoisonTask
from holon_actors.distributed.scheduling import Lost
from holon_actors.serving import OutcomeUnknown

__all__ = ["described", "error_of_lost"]


def described(error: BaseException) -> list[Any]:
    """Return an error for the wire. One that was not raised has no traceback to show."""
    *facts, trace = describe(error)
    return [*facts, trace if error.__traceback__ is not None else ""]


def error_of_lost(lost: Lost, flow: str) -> list[Any]:
    """Return the error of a task that died with its worker and is not tried again."""
    if not lost.is_poison:
        return described(OutcomeUnknown(flow))
    text = (
        f"task {lost.span[0]} of flow {flow!r} has ended several workers, the last: {lost.worker}"
    )
    return described(PoisonTask(text))

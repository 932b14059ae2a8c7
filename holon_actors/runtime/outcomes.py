"""Classifies how a call has ended. Each protocol maps a `CallOutcome` with a table of its own.

The class of an error is not enough for that. A `FlowInputError` from before the run means that the
caller's input is invalid. But a running flow may raise the same error, or a timeout, from a call
that it has made itself, and then the flow has failed. So the code that runs a flow passes its error
through `error_of_run`, which marks Holon's errors as `in_flow`. The mark is an attribute, and
reaches other processes, nodes and the store with the error.
"""

import asyncio
import enum
from collections.abc import Iterator
from typing import Any

from holon_actors.errors import Rejected
from holon_actors.flows import Flow
from holon_actors.flows.combinators.basic import ValidateBody
from holon_actors.flows.errors import FlowInputError, failure_path, is_in_flow, mark_in_flow
from holon_actors.runtime.errors import ExecutionTimeout, FlowExited, WrongIsolation
from holon_actors.util.interrupts import EXITS, is_from_user

# Raised in a caller, each of these errors would end the caller's task or program.
_ENDS = (*EXITS, asyncio.CancelledError, GeneratorExit)


class CallOutcome(enum.Enum):
    """How a call has ended, if it has no value."""

    INVALID_INPUT = enum.auto()  # nothing has run, and a retry cannot help
    REJECTED = enum.auto()  # the flow has raised an error that is meant for the caller
    FAILED = enum.auto()
    TIMED_OUT = enum.auto()  # by the time limit of the caller
    CANCELLED = enum.auto()  # by the caller


def outcome_of_error(error: BaseException) -> CallOutcome:
    """Return the outcome of a call that has raised `error` in its caller."""
    if not is_in_flow(error):
        if isinstance(error, FlowInputError | WrongIsolation):
            return CallOutcome.INVALID_INPUT
        if isinstance(error, ExecutionTimeout):
            return CallOutcome.TIMED_OUT
        if isinstance(error, asyncio.CancelledError):
            return CallOutcome.CANCELLED
    return CallOutcome.REJECTED if is_rejection(error) else CallOutcome.FAILED


def error_of_run(error: BaseException, flow: Flow[Any, Any]) -> BaseException:
    """Return the error that the caller gets for one that a running flow has raised."""
    name = flow.meta.name
    if isinstance(error, _ENDS):
        return _caused_by(error, FlowExited(name, error))
    if isinstance(error, StopIteration):
        # A future rejects StopIteration. Python converts it in the same way in a coroutine.
        return _caused_by(error, RuntimeError(f"flow {name!r} raised {error!r}"))
    if not (isinstance(error, FlowInputError) and _is_first_check(error, flow)):
        mark_in_flow(error)
    return error


def is_rejection(error: BaseException) -> bool:
    """Return whether the message of a flow's error is meant for the caller."""
    return isinstance(error, Rejected) or is_failed_check(error)


def is_failed_check(error: BaseException) -> bool:
    """Return whether `flows.validate` has raised `error`, at any stage."""
    return isinstance(error, FlowInputError) and error.by_validate


def is_stop_request(error: BaseException) -> bool:
    """Return whether `error` is a Ctrl-C, or the cancellation of the running task. Code that
    catches all errors of a flow has to raise these again.
    """
    if not isinstance(error, asyncio.CancelledError):
        return is_from_user(error)
    try:
        task = asyncio.current_task()
    except RuntimeError:  # a thread without an event loop
        return False
    return task is not None and task.cancelling() > 0


def _caused_by(cause: BaseException, error: Exception) -> Exception:
    error.__cause__ = cause
    return error


def _is_first_check(error: FlowInputError, flow: Flow[Any, Any]) -> bool:
    """Return whether a combinator has rejected the caller's input before any stage got it, as `map`
    rejects a number. The parameters of a function were checked before the run.
    """
    path = failure_path(error)
    return any(
        node.body.parts and node.label == error.flow and path in (None, node_path)
        for node, node_path in _entry_paths(flow)
        if error.by_validate == isinstance(node.body, ValidateBody)
    )


def _entry_paths(flow: Flow[Any, Any]) -> Iterator[tuple[Flow[Any, Any], str]]:
    """Yield each node that is the first to receive the whole input, with its path."""
    path = flow.label
    yield flow, path
    while flow.body.entry is not None:
        selector, flow = flow.body.parts[flow.body.entry]
        path = f"{path}{selector}/{flow.label}"
        yield flow, path

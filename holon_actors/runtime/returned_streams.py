"""Passes the application's context variables from a served flow to the stream that it returns.

A *returned stream* is a generator or a `StreamingResponse` that is the result of a plain function.
A second execution reads it, after the flow has ended. That one gets the variables as the flow has
left them. So none come from a block that has ended, or from other code that has made the stream.
"""

from __future__ import annotations

from contextvars import Context, ContextVar, copy_context
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.flows.calling.generators import find_stream
from holon_actors.util.call_identity import current_execution

if TYPE_CHECKING:
    from holon_actors.runtime.execution import Execution


class StreamVariables(NamedTuple):
    """A returned stream, and the values of the variables with which it is to be read."""

    stream: object
    values: dict[ContextVar[Any], Any]


def keep_variables(result: object, context: Context | None = None) -> None:
    """Note that code has returned `result` in a context, by default the current one.

    A function may run in a copy of its flow's context. So the first note on a stream counts.
    """
    stream = find_stream(result)
    if stream is None:
        return
    if context is None:
        context = copy_context()
    execution = context.get(current_execution)
    if execution is None or not execution.is_served:
        return
    if execution.stream_variables is None or execution.stream_variables.stream is not stream:
        # Holon's own variables have the deadline and the permits of the call that has ended.
        values = {
            variable: value
            for variable, value in context.items()
            if not variable.name.startswith("holon_")
        }
        execution.stream_variables = StreamVariables(stream, values)


def make_reading_context(execution: Execution[Any] | None) -> Context:
    """Return a copy of the current context, with the variables for an execution's stream."""
    context = copy_context()
    if execution is None or execution.stream_variables is None:
        return context
    stream, values = execution.stream_variables
    execution.stream_variables = None
    if stream is find_stream(execution.result()):
        for variable, value in values.items():
            context.run(variable.set, value)
    return context

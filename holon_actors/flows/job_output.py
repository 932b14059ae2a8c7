"""`emit` and `set_progress`: what the code of a job reports while it runs.

Flows know no store. So the durable engine puts an `OutputSink` into a context variable around each
attempt, and these functions pass their value to it. Without a sink they do nothing.

A *durable function* runs as a job of a store. Each flow that it calls is a *step*, whose result is
recorded. A *replay* runs the function again, with the recorded results.
"""

from contextvars import ContextVar
from typing import Protocol

from holon_actors.flows.running import current_step


class OutputSink(Protocol):
    """Takes the values of one attempt of a step, or of a durable function, in any thread."""

    def emit(self, value: object) -> None:
        """See `flows.emit`."""

    def set_progress(self, value: object) -> None:
        """See `flows.set_progress`."""


# A sink is used only while `current_step` is set too. A server or an engine that runs within a step
# resets that variable, so that its own flows do not write to the step's output.
current_sink: ContextVar[OutputSink | None] = ContextVar("holon_output_sink", default=None)
# The calls of `retry` around the running code, outermost first. Each is a pair of an id, and a
# number that grows with the attempts of that call.
Retries = tuple[tuple[str, int], ...]
current_retries: ContextVar[Retries] = ContextVar("holon_retries", default=())


def emit(value: object) -> None:
    """Append a value to the output of the running job, which `job.stream()` yields. Outside of a
    job in a store, it does nothing.

    It works in a step with any isolation, and in a durable function, where a replay does not repeat
    it. The value is stored within 0.5 s, and no later than the result of its step. Only a thread or
    a process that is 8 MB ahead of the store has to wait.

    The value is stored as it is at the call. A class that no type hint names is read back as a
    dict. In a durable function, the output has the `step` None and the `attempt` 1. Nothing is
    stored while a step blocks the engine's event loop or holds its GIL.

    A `retry` within a step raises the `attempt` too, and the step's other values are repeated with
    it. If there are such values and the step has emitted 256 KB, the `attempt` stays the same.

    A thread that a step starts needs `contextvars.copy_context()`. The call does nothing in a
    `batch` of several jobs, or in a thread that has outlived its step or lost to a timeout.

    Raises:
        CodecError: the value cannot be serialized.
        ValueTooLarge: it takes more than 64 KB, or the job has 1,000,000 values or 256 MB.
    """
    sink = current_sink.get()
    if sink is not None and current_step.get() is not None:
        sink.emit(value)


def set_progress(value: object) -> None:
    """Replace the progress of the running job, which is `describe(id).progress`. It works where
    `emit` does, and never waits. A tight loop may call it: only the latest value is stored.

    Raises:
        CodecError: the value cannot be serialized.
        ValueTooLarge: it takes more than 64 KB.
    """
    sink = current_sink.get()
    if sink is not None and current_step.get() is not None:
        sink.set_progress(value)

"""Represents a stage of a composition that runs in a worker process.

A `Stage` is what the engine pickles and sends. A `ProcessCall` is what the engine keeps of one call
of that stage while the process runs it.

A *composition* is a flow that is made of other flows, its *stages*.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import copy_context
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, Any

from holon_actors.flows.calling.generators import read_to_end
from holon_actors.flows.calling.stopping import stops
from holon_actors.flows.calling.wiring import compile_traced
from holon_actors.flows.probe import active_probe
from holon_actors.flows.stages import summary_of
from holon_actors.runtime.errors import WorkerCrashed
from holon_actors.runtime.processes.cancel_grace import shortest_grace_s
from holon_actors.runtime.trace import SpanRecorder, Trace

if TYPE_CHECKING:
    from holon_actors.flows import Flow
    from holon_actors.runtime.execution import Execution


def place_of_whole(flow: Flow[Any, Any]) -> str | None:
    """Return where a flow runs as one piece, or None if its parts are offloaded one by one. A
    `retry`, `fallback` or `shield` stays in the engine, as it would otherwise die with the process.
    """
    place = summary_of(flow).place
    handles_crash = flow.settings.isolation == "auto" and flow.body.handles(WorkerCrashed)
    if place == "process" and (handles_crash or _has_shield(flow)):
        return None
    return place


def shields_process(flow: Flow[Any, Any]) -> bool:
    """Return whether a call takes the permits of a shielded worker process before the flow starts.
    A `retry` leaves that to its part, so that other calls can use the process during a backoff.
    """
    return _has_shield(flow) and not flow.body.handles(WorkerCrashed)


def _has_shield(flow: Flow[Any, Any]) -> bool:
    """Return whether a flow is a `shield` around stages that run in one worker process, or is only
    a wrapper around such a shield, as `tap` is.
    """
    parts = flow.body.parts
    if len(parts) != 1 or flow.settings.isolation != "auto" or summary_of(flow).place != "process":
        return False
    return flow.body.kind == "shield" or _has_shield(parts[0].flow)


class Stage:
    """A node of a composition, which a worker process runs like a flow. `path` is its id in the
    graph, and `name` stands for it in errors. If it `is_read` by a later stage, a generator that it
    returns runs to its end in the process. `outer_grace_s` is the `cancel_grace` of the flow around
    it.
    """

    def __init__(
        self,
        flow: Flow[Any, Any],
        path: str,
        name: str,
        is_read: bool = False,
        outer_grace_s: float | None = None,
    ) -> None:
        self.flow = flow
        self.path = path
        self.is_read = is_read
        self.meta = replace(flow.meta, name=name)
        self.resources = summary_of(flow).resources
        self.cancel_grace_s = shortest_grace_s(flow, outer_grace_s)

    def apply(self, value: Any) -> Any:
        """Run the node. Its errors get no note with their path, which is not complete yet."""
        call = self.flow.compiled if active_probe.get() is None else self._traced
        result = call(value)
        return read_to_end(result) if self.is_read else result

    @cached_property
    def _traced(self) -> Callable[[Any], Any]:
        return compile_traced(self.flow, self.path)

    def __reduce__(self) -> tuple[Any, ...]:
        return Stage, (self.flow, self.path, self.meta.name, self.is_read)


class ProcessCall:
    """One call of a stage, with the fields that a `WorkerSlot` reads of an execution. Made in the
    context of the call.
    """

    def __init__(
        self, stage: Stage, value: Any, execution: Execution[Any] | None, now: float
    ) -> None:
        self.flow = stage
        self.value = value
        self.context = copy_context()
        self.deadline = None if execution is None else execution.deadline
        self.attempts = 1 if execution is None else execution.attempts
        self.submitted = now if execution is None else execution.submitted
        self.withdrawn = False  # the caller no longer waits
        self.stop: Callable[[], object] | None = None  # ends the call; set by the `WorkerSlot`
        self.trace: Trace | None = None
        # Adds the spans that the process has recorded to the trace of the execution.
        self._graft: Callable[[list[Any], float], None] | None = None
        recorder = active_probe.get()
        if isinstance(recorder, SpanRecorder):
            self.trace, self._graft = recorder.branch()

    @property
    def is_stopping(self) -> bool:
        """True if the thread that waits for the stage may start no further one."""
        stopping = (stop.is_due() for stop in self.context.get(stops, ()) if stop.thread)
        return self.context.copy().run(any, stopping)

    def withdraw(self) -> None:
        """End the call. If it has reached its process, end that too, at most after the grace."""
        self.withdrawn = True
        if self.stop is not None:
            self.stop()

    def add_spans(self, spans: list[Any], sent_at: float) -> None:
        """Add the spans of the process to the trace, below the span that encloses the stage."""
        if self._graft is not None:
            self._graft(spans, sent_at)

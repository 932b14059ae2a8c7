"""Support for the requests that have context variables, a context, a deadline, a trace or a
`cancel_grace`. Most have none, so a worker process imports this module only when needed.
"""

import pickle
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

from holon_actors.flows import running
from holon_actors.flows.calling.result_hook import result_converter
from holon_actors.flows.calling.stopping import Stop, raise_if_stopped
from holon_actors.flows.job_output import current_sink
from holon_actors.flows.runs import Run, current_run
from holon_actors.interprocess.context_parts import set_variables
from holon_actors.runtime.nesting import inherited_deadline
from holon_actors.runtime.processes.worker_codec import WorkerRequest
from holon_actors.runtime.processes.worker_output import OutputSender, is_told_to_stop
from holon_actors.telemetry.application_spans import (
    show_span,
)
from holon_actors.trace_context import TraceContext, current_trace
from holon_actors.util.call_identity import ChosenCaller, mark_worker_call


@contextmanager
def surrounded(
    request: WorkerRequest,
    flow: Any,
    spans: list[Any],
    clock: Callable[[], float],
    send: Callable[[bytes], None],
) -> Iterator[Callable[[Any], Any]]:
    """Set up the variables, context, deadline and trace of a request, and yield the function that
    runs the flow. The recorded spans are added to `spans`, and a job's output is passed to `send`.
    """
    now = clock()
    with ExitStack() as stack:
        if request.variables is not None:
            set_variables(request.variables)
        _describe_call(request)
        stack.enter_context(mark_worker_call())
        if request.read_results is not None:
            from holon_actors.runtime.result_reading import RowCopier  # noqa: PLC0415

            result_converter.set(RowCopier(request.read_results))
        if request.otel_span is not None:
            _continue_span(request.otel_span)
        if request.job is not None:
            sender = OutputSender(request.job, send)
            current_sink.set(sender)
            stack.callback(sender.close)
        if request.stop_file is not None:
            stack.enter_context(Stop(partial(is_told_to_stop, request.stop_file), in_thread=True))
            raise_if_stopped()
        if request.context is not None:
            context = pickle.loads(request.context)  # noqa: S301  # see processes.py
            stack.enter_context(context.active())
        if request.remaining_s is not None:
            stack.enter_context(inherited_deadline.set(now + request.remaining_s))
        if not request.traced:
            yield flow.apply
            return
        from holon_actors.flows.probe import active_probe  # noqa: PLC0415
        from holon_actors.runtime.trace import SpanRecorder, Trace, join_distributed  # noqa: PLC0415

        before = active_probe.get()
        stack.callback(active_probe.set, before)
        if request.summed:  # Record the timings of each node instead of all spans.
            from holon_actors.runtime.monitoring.node_timings import NodeTimings  # noqa: PLC0415

            timings = NodeTimings(flow.meta.name, {})
            trace: Trace = timings
            stack.callback(lambda: spans.extend([*timings.nodes.items(), *timings.spans]))
        else:
            trace = Trace(flow.meta.name)
            stack.callback(lambda: spans.extend(trace.spans))
        if request.trace is not None:
            trace_id, span_id, state, baggage, seed = request.trace
            join_distributed(
                trace, TraceContext(trace_id, span_id, state=state, baggage=baggage), seed
            )
        recorder = SpanRecorder(trace, clock, now, request.attempt)
        yield lambda value: recorder.run(flow, value)


def _describe_call(request: WorkerRequest) -> None:
    """Set the variables that tell a flow for whom it runs, and in which attempt."""
    if request.caller is not None and request.is_caller_chosen:
        running.current_caller.set(ChosenCaller(request.caller))
    else:
        running.current_caller.set(request.caller)
    running.earlier_attempts.set(request.earlier_attempts)
    if request.run_key is not None:
        current_run.set(Run.with_key(request.run_key))
    if request.origin is not None:
        running.current_origin.set(running.Origin(*request.origin))
    if request.step is not None:
        running.current_step.set(running.StepInfo(*request.step))


def _continue_span(parts: list[str]) -> None:
    """Make the caller's span OpenTelemetry's current one in this process."""
    import opentelemetry.trace  # noqa: F401, PLC0415  # The flow may import it only as it runs.

    span = TraceContext._of_parts(parts)
    current_trace.set(span)
    show_span(span)

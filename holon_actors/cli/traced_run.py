"""Runs a flow once with tracing, so that `holon visualize --input` can show each node's time."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from holon_actors.cli.errors import FlowFailed, FlowTimedOut
from holon_actors.cli.execution import FinishedRun, RunOptions, make_engine, run_flow
from holon_actors.cli.input.loading import autouse_resources
from holon_actors.cli.input.run_input import input_of
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.output.logs import readable_logs
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.writing import data_only_stdout
from holon_actors.flows import Flow
from holon_actors.flows.signatures.shape import is_generator
from holon_actors.runtime import Span
from holon_actors.typed_values.units import parse_size

_MAX_INPUT = parse_size("64MB")


def spans_of(
    target: str,
    flow: Flow[Any, Any],
    sources: Sequence[str],
    timeout_s: float | None,
    as_json: bool,
) -> tuple[Span, ...]:
    """Run a flow on the values of `--input`, and return the spans of its trace. The error of a run
    that fails is a note on stderr.
    """
    value = input_of(flow, sources, _MAX_INPUT, None, as_json=as_json)
    plan = RunOptions(trace=True, timeout_s=timeout_s, resources=autouse_resources(target))
    if is_generator(flow) and flow.body.parts:
        note("note: the times do not include the reading of the generator's items")
        plan = replace(plan, reads_items=False)
    try:
        with data_only_stdout(), readable_logs():
            return run_interruptible(_run(flow, value, plan)).spans
    except (FlowFailed, FlowTimedOut) as error:
        if not error.spans:
            raise
        note(f"note: {error}")
        return error.spans


async def _run(flow: Flow[Any, Any], value: Any, plan: RunOptions) -> FinishedRun:
    async with make_engine(plan) as engine:
        return await run_flow(engine, flow, value, plan)

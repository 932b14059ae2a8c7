"""Runs flows on the actor engine, for the commands.

`RunOptions` holds the user's options. A run returns a `FinishedRun` or raises one error:
`FlowTimedOut`, `FlowFailed` with the flow's own error as its cause, or the `ConfigError` of a
setting.

A *span* describes one node's run in a trace.
"""

import asyncio
import re
import traceback
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from holon_actors import version
from holon_actors.cli.errors import FlowFailed, FlowTimedOut
from holon_actors.cli.streamed_run import Show, StreamedRun
from holon_actors.flows import Flow, failure_path
from holon_actors.flows.resources import Resource
from holon_actors.flows.signatures.shape import is_generator
from holon_actors.runtime import Engine, ErrorRecovery, Execution, FlowExited, ResourceLimits, Span
from holon_actors.runtime.outcomes import CallOutcome, is_stop_request, outcome_of_error
from holon_actors.util.libraries import has_orm
from holon_actors.util.values.secret_errors import without_secrets

LIBRARY = str(Path(version.__file__).parent)  # the directory of Holon's own code
_TRACEBACK_LINE = re.compile(r'^ *File "(.+)", line (\d+)', re.MULTILINE)


@dataclass(frozen=True, kw_only=True)
class RunOptions:
    """Options of a run. With None, the engine or the flow decides."""

    isolation: str | None = None
    max_concurrency: int | None = None
    memory: int | None = None
    cpu: float | None = None
    retries: int = 0
    timeout_s: float | None = None
    trace: bool = False
    # Whether a generator flow is run to its end by reading its items. Its trace then has only one
    # span, for the whole flow.
    reads_items: bool = True
    resources: tuple[Resource[Any], ...] = ()


@dataclass(frozen=True, kw_only=True)
class FinishedRun:
    """The result of a successful run."""

    result: Any
    duration_s: float
    attempts: int
    spans: tuple[Span, ...] = ()


def make_engine(plan: RunOptions, **settings: Any) -> Engine:
    """Return an engine with these options, not yet started. Raises ConfigError."""
    limits = {"memory": plan.memory, "cpu": plan.cpu}
    if plan.retries:
        settings["error_recovery"] = ErrorRecovery(max_retries=plan.retries)
    if plan.max_concurrency is not None:
        settings["max_concurrency"] = plan.max_concurrency
    if any(limit is not None for limit in limits.values()):
        settings["resource_limits"] = ResourceLimits(**_without_none(limits))
    return Engine(resources=plan.resources, **settings)


async def run_flow(
    engine: Engine, flow: Flow[Any, Any], value: Any, plan: RunOptions, show: Show | None = None
) -> FinishedRun:
    """Run `flow` on one input. The result of a generator is the list of its items, unless they go
    to `show`. Raises FlowTimedOut or FlowFailed, with the spans if the run was traced, and the
    errors of `show`.
    """
    loop = asyncio.get_running_loop()
    started = loop.time()
    options = _without_none(
        {"timeout": plan.timeout_s, "isolation": plan.isolation, "trace": plan.trace}
    )
    execution: Execution[Any] | None = None
    streamed = StreamedRun(show) if plan.reads_items and is_generator(flow) else None
    if has_orm():
        from holon_actors.runtime.result_reading import copy_rows_of  # noqa: PLC0415  # few need it

        copy_rows_of(flow)
    try:
        async with AsyncExitStack() as stack:
            if streamed is None:
                execution = engine.submit(flow, value, **options)
            else:
                execution = await streamed.submit(engine, flow, value, stack, **options)
            result = await execution
    except BaseException as error:
        if is_stop_request(error) or isinstance(error, GeneratorExit):
            raise
        if streamed is not None and streamed.output_error is not None:
            raise streamed.output_error from None
        raise error_from(flow, error, plan, _spans(execution)) from error

    return FinishedRun(
        result=result if streamed is None else streamed.result(),
        duration_s=loop.time() - started,
        attempts=execution.attempts,
        spans=_spans(execution),
    )


def error_from(
    flow: Flow[Any, Any], error: BaseException, plan: RunOptions, spans: tuple[Span, ...]
) -> FlowFailed | FlowTimedOut:
    """Return the error to raise: `error`, with the flow's node and the line of user code it came
    from.
    """
    name = flow.meta.name
    error = without_secrets(error)
    if outcome_of_error(error) is CallOutcome.TIMED_OUT and plan.timeout_s is not None:
        return FlowTimedOut(f"flow {name!r}", plan.timeout_s, spans)
    raised = error
    if isinstance(error, FlowExited):
        raised = error.__cause__ or error
    places = [failure_path(raised) or "", _line_of(raised)]
    return FlowFailed(name, error, ", ".join(place for place in places if place), spans)


def _spans(execution: Execution[Any] | None) -> tuple[Span, ...]:
    trace = None if execution is None else execution.trace
    return () if trace is None else trace.spans


def _line_of(error: BaseException) -> str:
    """Return the innermost line outside of Holon and the libraries, which is the user's own
    code.
    """
    frames = traceback.extract_tb(error.__traceback__)
    lines = [(frame.filename, frame.lineno) for frame in frames]
    # For an error from a worker process, one of the notes holds the traceback there.
    for error_note in getattr(error, "__notes__", ()):
        lines += _TRACEBACK_LINE.findall(str(error_note))
    user_lines = [f"{file}:{line}" for file, line in lines if _is_user_code(file)]
    return user_lines[-1] if user_lines else ""


def _is_user_code(filename: str) -> bool:
    standard_library = str(Path(asyncio.__file__).parent.parent)
    if filename.startswith(("<", LIBRARY, standard_library)):
        return False
    return "site-packages" not in filename


def _without_none(options: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if value is not None}

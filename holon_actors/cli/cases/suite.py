"""Runs the cases of `holon test` one after another on one engine, and judges each.

A case runs as an ordinary execution. If it has events, or with `--crashes`, `as_jobs.py` runs it as
a durable job instead.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from holon_actors.cli.cases.case import Case, judge_error, judge_result
from holon_actors.cli.cases.difference import MISSING, Difference
from holon_actors.cli.cases.outcomes import CaseOutcome
from holon_actors.cli.errors import FlowFailed, FlowTimedOut, InputRejected, ResultNotJson
from holon_actors.cli.execution import RunOptions, make_engine, run_flow
from holon_actors.cli.formats import Document
from holon_actors.cli.input.arguments import FlowInput
from holon_actors.cli.input.loading import input_when_none_given
from holon_actors.flows import Flow
from holon_actors.flows.signatures.json_input import FittedInput
from holon_actors.runtime import Engine
from holon_actors.typed_values.json_values import without_marks
from holon_actors.typed_values.to_json import plain

# The reason why a case failed, and the differences; both are empty if it passed.
Finding = tuple[str, list[Difference]]


@dataclass(frozen=True, kw_only=True)
class Suite:
    """Test cases with their flows, and the options for running them."""

    trials: list[tuple[Flow[Any, Any], Case]]  # each case, with the flow that it tests
    plan: RunOptions
    fail_fast: bool = False
    crashes: bool = False  # run each case as a job, with a crash after each commit


async def run_suite(suite: Suite, advance: Callable[[], None]) -> list[CaseOutcome]:
    """Run the cases. Returns an outcome per case, in order; `advance` is called after each case."""
    outcomes: list[CaseOutcome] = []
    inputs = {flow: FlowInput(flow) for flow in {flow for flow, _ in suite.trials}}
    has_jobs = suite.crashes or any(case.events for _, case in suite.trials)
    engine_settings = (
        {"isolation": suite.plan.isolation} if has_jobs and suite.plan.isolation else {}
    )
    async with make_engine(suite.plan, **engine_settings) as engine:
        for flow, case in suite.trials:
            outcomes.append(await _run_case(engine, inputs[flow], case, suite))
            advance()
            if suite.fail_fast and outcomes[-1].status == "failed":
                break

    skipped = suite.trials[len(outcomes) :]
    return outcomes + [_outcome(flow, case, "skipped") for flow, case in skipped]


async def _run_case(engine: Engine, flow_input: FlowInput, case: Case, suite: Suite) -> CaseOutcome:
    loop = asyncio.get_running_loop()
    started = loop.time()
    flow = flow_input.flow
    fitted = _fitted(flow_input, case.input)
    outcome = _outcome(flow, case, "passed")
    case = replace(case, input=fitted.value)
    if case.timeout_s is None:
        case = replace(case, timeout_s=suite.plan.timeout_s)
    if suite.crashes or case.events:
        from holon_actors.cli.cases.as_jobs import try_as_job  # noqa: PLC0415  # keeps startup fast

        outcome = await try_as_job(engine, flow, case, outcome, crashes=suite.crashes)
    else:
        reason, places = await _finding(engine, flow, case, suite.plan)
        outcome = replace(outcome, reason=reason, places=places)
    return replace(
        outcome,
        status="failed" if outcome.reason else "passed",
        duration_s=loop.time() - started,
        unknown_keys=fitted.unknown_keys,
    )


def _fitted(flow_input: FlowInput, case_input: Any) -> FittedInput:
    """Convert the input of a case to the flow's types."""
    document = case_input if isinstance(case_input, Document) else Document(case_input)
    # The parser's marks for bytes and exact numbers are only for flows that take such values.
    if not flow_input.types.exact:
        document = replace(document, value=without_marks(document.value))
    return flow_input.fit(document)[0]


async def _finding(engine: Engine, flow: Flow[Any, Any], case: Case, plan: RunOptions) -> Finding:
    """Run a case as an ordinary execution, and judge its result or error."""
    try:
        value = input_when_none_given(flow) if case.input is MISSING else case.input
        run = await run_flow(engine, flow, value, replace(plan, timeout_s=case.timeout_s))
        return judge_result(case, plain(run.result))
    except FlowFailed as error:
        return judge_error(case, error.error), []
    except (FlowTimedOut, InputRejected, ResultNotJson) as error:
        return judge_error(case, error), []


def _outcome(flow: Flow[Any, Any], case: Case, status: Any) -> CaseOutcome:
    return CaseOutcome(name=case.name, flow=flow.meta.name, status=status)

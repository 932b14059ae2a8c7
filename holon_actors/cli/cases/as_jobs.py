"""Runs a test case as a durable job, to check that crashes do not change its outcome.

A *trial* is one run of the job on a store in memory. The first trial has no crash. With
`--crashes`, each further trial crashes one commit later, until the job ends before the crash.

A durable job saves its progress in *commits* to its store. After a crash, a new engine takes the
job over from the last commit. A *step* is one call of a flow within the job.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import count
from typing import Any

from holon_actors.cli.cases.case import Case, judge_error, judge_result
from holon_actors.cli.cases.difference import MISSING, Difference
from holon_actors.cli.cases.outcomes import CaseOutcome
from holon_actors.cli.deadline import time_limit
from holon_actors.cli.errors import FlowTimedOut, InputRejected, ResultNotJson
from holon_actors.cli.input.loading import input_when_none_given
from holon_actors.durable.testing import CaseEngine, Crash
from holon_actors.flows import Flow
from holon_actors.runtime import Engine
from holon_actors.typed_values.to_json import plain

_JOB = "test"


@dataclass(frozen=True)
class JobEnd:
    """How a job has ended. `stuck` explains why it cannot, such as a pause."""

    result: Any = None
    error: Exception | None = None
    stuck: str = ""


class JobTrial:
    """One run of a case as a job. The engine `steps` runs the job's steps.

    With `commits`, the durable engine crashes after that many commits. `crash` stays None if the
    job ends earlier.
    """

    def __init__(self, steps: Engine, flow: Flow[Any, Any], commits: int | None) -> None:
        self.crash: Crash | None = None
        self._steps = steps
        self._flow = flow
        self._commits = commits

    async def run(self, case: Case, value: Any) -> JobEnd:
        """Submit the job, send the events of the case, and run the job to its end."""
        flow = self._flow
        # A flow without a name of its own is called like its combinator, such as `map`.
        name = "flow" if flow.meta.name == flow.body.kind else flow.meta.name
        try:
            async with CaseEngine({name: flow}, self._steps) as engine:
                job = await engine.submit(flow, value, id=_JOB)
                for event in case.events:
                    await engine.send_event(_JOB, *event)
                stuck = await engine.run_job(_JOB, self._commits)
                self.crash = engine.crash
                return JobEnd(stuck=stuck) if stuck else JobEnd(await job)
        except Exception as error:  # noqa: BLE001  # the case may expect this error
            return JobEnd(error=error)


@contextmanager
def _without_expected_logs() -> Iterator[None]:
    """Hide the log records of takeovers and of the failed job, as the report has the outcome."""

    def is_unexpected(record: logging.LogRecord) -> bool:
        return record.levelno >= logging.ERROR and record.funcName != "job_failed"

    logger = logging.getLogger("holon_actors.durable")
    # Each case adds its own filter, because cases may run at the same time.
    logger.addFilter(is_unexpected)
    try:
        yield
    finally:
        logger.removeFilter(is_unexpected)


async def try_as_job(
    steps: Engine, flow: Flow[Any, Any], case: Case, outcome: CaseOutcome, *, crashes: bool
) -> CaseOutcome:
    """Return `outcome` with the first run that differs from what the case expects, if there is one.

    A crash in a step with `idempotent=False` raises `OutcomeUnknown` in the flow, as it should. Any
    result or error may follow, so such a run only has to finish.
    """
    notes: list[str] = []
    crash_count = 0
    crash_points = count() if crashes else (0,)  # 0 is the trial without a crash
    with _without_expected_logs():
        for commits in crash_points:
            trial = JobTrial(steps, flow, commits or None)
            end = await _end_of(trial, flow, case)
            reason, places = _finding(case, end)
            crash = trial.crash
            if crash is not None:
                crash_count += 1
                if reason and crash.is_outcome_unknown and not end.stuck:
                    notes.append(f"a crash {crash.place} raises OutcomeUnknown in the flow")
                    reason = ""
                    places = []
                elif reason:
                    reason = f"with a crash {crash.place}: {reason}"
            ended_before_crash = commits > 0 and crash is None
            if reason or ended_before_crash:
                break
    total = crash_count if crashes else None
    return replace(outcome, reason=reason, places=places, crashes=total, notes=tuple(notes))


async def _end_of(trial: JobTrial, flow: Flow[Any, Any], case: Case) -> JobEnd:
    """Run a trial within the case's timeout. A timeout or missing input becomes the error."""
    try:
        value = input_when_none_given(flow) if case.input is MISSING else case.input
        async with time_limit(f"flow {flow.meta.name!r}", case.timeout_s):
            return await trial.run(case, value)
    except (FlowTimedOut, InputRejected) as error:
        return JobEnd(error=error)


def _finding(case: Case, end: JobEnd) -> tuple[str, list[Difference]]:
    """Return why the end of the job fails the case, and the differences. Both may be empty."""
    if end.stuck:
        return end.stuck, []
    if end.error is not None:
        return judge_error(case, end.error), []
    try:
        return judge_result(case, plain(end.result))
    except ResultNotJson as error:
        return judge_error(case, error), []

"""Runs a test case as a durable job on a store in memory, with or without a crash."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from holon_actors.cli.cases.case import Case
from holon_actors.durable.testing import CaseEngine, Crash
from holon_actors.flows import Flow
from holon_actors.runtime import Engine

__all__ = ["Crash", "JobEnd", "JobTrial"]

_JOB = "test"


@dataclass(frozen=True)
class JobEnd:
    """How a job has ended. `stuck` says why it cannot, such as a pause."""

    result: Any = None
    error: Exception | None = None
    stuck: str = ""


class JobTrial:
    """One run of a case as a job, with its steps on `steps`. With `commits`, the engine crashes
    after that many. `crash` stays None if the job has ended before.
    """

    def __init__(self, steps: Engine, flow: Flow[Any, Any], commits: int | None) -> None:
        self.crash: Crash | None = None
        self._steps, self._flow, self._commits = steps, flow, commits

    async def run(self, case: Case, value: Any) -> JobEnd:
        """Submit the job, send the events of the case, and run the job to its end."""
        flow = self._flow
        name = "flow" if flow.meta.name == flow.body.kind else flow.meta.name
        try:
            async with CaseEngine({name: flow}, self._steps) as engine:
                job = await engine.submit(flow, value, id=_JOB)
                for event in case.events:
                    await engine.send_event(_JOB, *event)
                stuck = await engine.run_job(_JOB, self._commits)
                self.crash = engine.crash
                return JobEnd(stuck=stuck) if stuck else JobEnd(await job)
        except Exception as error:  # noqa: BLE001  # the case may expect it
            return JobEnd(error=error)

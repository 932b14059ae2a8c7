"""Runs a test case as a durable job on a store in memory, with or without a crash."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from typing import Any

from holon_actors.cli.cases.case import Case
from holon_actors.durable import DurableEngine
from holon_actors.durable.admin import Crash, CrashingConnection, CrashStore
from holon_actors.flows import Flow
from holon_actors.flows.requirements import labels_of
from holon_actors.runtime import Engine

__all__ = ["Crash", "JobEnd", "JobTrial"]

_JOB = "test"
_FOREVER_S = 1e10  # no skip of the clock may end a lease or the retention of a job
_POLL_INTERVAL_S = 0.001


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
        self._store = CrashStore(time.time)
        self._flows = {"flow" if flow.meta.name == flow.body.kind else flow.meta.name: flow}

    async def run(self, case: Case, value: Any) -> JobEnd:
        """Submit the job, send the events of the case, and run the job to its end."""
        try:
            client = DurableEngine(self._store.store, self._flows, retention=_FOREVER_S)
            job = await client.submit(self._flow, value, id=_JOB)
            for name, event in case.events:
                await client.send_event(_JOB, name, event)
        except Exception as error:  # noqa: BLE001  # the case may expect it
            return JobEnd(error=error)
        stuck = await self._run_engine(self._commits)
        if stuck is None:
            self.crash = await self._store.crash_after(self._commits or 0)
            stuck = await self._run_engine(None)
        if stuck:
            return JobEnd(stuck=stuck)
        try:
            return JobEnd(await job)
        except Exception as error:  # noqa: BLE001  # as above
            return JobEnd(error=error)

    async def _run_engine(self, commits: int | None) -> str | None:
        """Returns None after a crash, and else why the job is stuck, or "" if it has finished."""
        store = CrashingConnection(self._store.store, commits, lambda: engine._runner)
        engine: DurableEngine = DurableEngine(
            store,
            self._flows,
            max_concurrency=self._steps.max_concurrency,
            lease=_FOREVER_S,
            retention=_FOREVER_S,
            labels=labels_of(self._flow),
        )
        engine._given_engine = self._steps
        try:
            await engine.start()
            assert engine._runner is not None
            while not store.has_crashed:
                if (stuck := await self._store.skip_idle_time(_JOB, engine._runner)) is not None:
                    return stuck
                await asyncio.sleep(_POLL_INTERVAL_S)
            return None
        finally:
            await engine.shutdown(0.0)

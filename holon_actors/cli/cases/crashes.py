"""Runs a test case as a durable job on a store in memory, with or without a crash.

A crash comes as late as possible after a commit: in place of the next one. The steps in flight have
then had their effects, and the store does not know. While all jobs only wait, the store's clock
skips to the next timer.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from holon_actors.cli.cases.case import Case
from holon_actors.durable import DurableEngine, JobPaused
from holon_actors.durable.client.records import read_records
from holon_actors.durable.host.job_runner import JobRunner
from holon_actors.durable.rows import keys
from holon_actors.durable.rows.layouts import Head, Record
from holon_actors.flows import Flow
from holon_actors.flows.requirements import labels_of
from holon_actors.jobs import FINISHED, STATUSES
from holon_actors.runtime import Engine
from holon_actors.storage.memory_store import MemoryStore
from holon_actors.storage.store import Range, Snapshot, Write

__all__ = ["Crash", "JobEnd", "JobTrial"]

_JOB = "test"
_FOREVER_S = 1e10  # no skip of the clock may end a lease or the retention of a job
_POLL_INTERVAL_S = 0.001
_JOBS_MAX = 100_000
_UNFINISHED = tuple(status for status in STATUSES if status not in FINISHED)


@dataclass(frozen=True)
class Crash:
    """Where a job was when its engine crashed."""

    place: str  # such as "after commit 3, in step 'charge'"
    is_outcome_unknown: bool  # a step with `idempotent=False` was in flight


@dataclass(frozen=True)
class JobEnd:
    """How a job has ended. `stuck` says why it cannot, such as a pause."""

    result: Any = None
    error: Exception | None = None
    stuck: str = ""


class _CrashingStore:
    """One engine's connection to a store. It applies only `commits` commits, apart from those of
    the engine's lease, whose deletion lets the next engine take over at once.
    """

    name = MemoryStore.name

    def __init__(self, store: MemoryStore, commits: int | None) -> None:
        self.has_crashed = False
        self.engine: DurableEngine | None = None
        self._store, self._commits = store, commits

    async def read(self, ranges: Sequence[Range], counted: Sequence[Range] = ()) -> Snapshot:
        return await self._store.read(ranges, counted)

    async def commit(self, writes: Sequence[Write]) -> Sequence[bool]:
        of_lease = [write for write in writes if write.key.startswith(keys.LEASES)]
        if self._commits is not None and len(of_lease) < len(writes):
            self._commits -= 1
            if self._commits < 0:
                self._crash()
                applied = iter(await self._store.commit(of_lease))
                await asyncio.sleep(0)
                return [write in of_lease and next(applied) for write in writes]
        return await self._store.commit(writes)

    def _crash(self) -> None:
        if not self.has_crashed and self.engine is not None and self.engine._runner is not None:
            self.engine._runner.abort()
        self.has_crashed = True

    def close(self) -> None:
        """Do nothing: the next engine needs the rows."""


class JobTrial:
    """One run of a case as a job, with its steps on `steps`. With `commits`, the engine crashes
    after that many. `crash` stays None if the job has ended before.
    """

    def __init__(self, steps: Engine, flow: Flow[Any, Any], commits: int | None) -> None:
        self.crash: Crash | None = None
        self._steps, self._flow, self._commits = steps, flow, commits
        self._skipped_s = 0.0
        self._store = MemoryStore(lambda: time.time() + self._skipped_s)
        self._flows = {"flow" if flow.meta.name == flow.body.kind else flow.meta.name: flow}

    async def run(self, case: Case, value: Any) -> JobEnd:
        """Submit the job, send the events of the case, and run the job to its end."""
        try:
            client = DurableEngine(self._store, self._flows, retention=_FOREVER_S)
            job = await client.submit(self._flow, value, id=_JOB)
            for name, event in case.events:
                await client.send_event(_JOB, name, event)
        except Exception as error:  # noqa: BLE001  # the case may expect it
            return JobEnd(error=error)
        stuck = await self._run_engine(client, self._commits)
        if stuck is None:
            self.crash = _crash_at(self._commits or 0, await _records_of(client))
            stuck = await self._run_engine(client, None)
        if stuck:
            return JobEnd(stuck=stuck)
        try:
            return JobEnd(await job)
        except Exception as error:  # noqa: BLE001  # as above
            return JobEnd(error=error)

    async def _run_engine(self, client: DurableEngine, commits: int | None) -> str | None:
        """Returns None after a crash, and else why the job is stuck, or "" if it has finished."""
        store = _CrashingStore(self._store, commits)
        engine = store.engine = DurableEngine(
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
                if (stuck := await self._look(client, engine._runner)) is not None:
                    return stuck
                await asyncio.sleep(_POLL_INTERVAL_S)
            return None
        finally:
            await engine.shutdown(0.0)

    async def _look(self, client: DurableEngine, runner: JobRunner) -> str | None:
        """Skip the time in which nothing would happen. Returns None if the job goes on."""
        heads = await _unfinished(client)
        if all(head.id != _JOB for head in heads):
            return ""
        for head in (each for each in heads if each.status == "paused"):
            return str(JobPaused(head.id, head.pause_reason or "", head.step, head.error))
        runner.poll_soon()
        if any(head.status != "waiting" or head.ready_at is not None for head in heads):
            return None
        now = time.time() + self._skipped_s
        if (await self._store.read([keys.until(keys.TIMERS, now, 1)])).rows[0]:
            return None
        if runner.runs:  # their timers are those of the event loop
            for run in tuple(runner.runs.values()):
                if run.head.status == "waiting" and run.journal.is_idle:
                    run.release()
            return None
        if timers := [head.wake_at for head in heads if head.wake_at is not None]:
            self._skipped_s += max(min(timers) - now, 0.0)
            return None
        waits = [each for each in await _records_of(client) if each.status == "waiting"]
        names = ", ".join(repr(each.name) for each in waits if each.kind == "event")
        return f'the job waits for an event that the case does not have in "events": {names}'


async def _unfinished(client: DurableEngine) -> list[Head]:
    return await client._jobs.newest(_JOBS_MAX, _UNFINISHED, None, None)


async def _records_of(client: DurableEngine) -> list[Record]:
    """Return the records of the job and its unfinished children, in the order of their start."""
    connection, heads = client._jobs.connection, await _unfinished(client)
    records = [
        each for head in heads for each in await read_records(connection, head.id, results=False)
    ]
    return sorted(records, key=lambda each: each.started_at)


def _crash_at(commits: int, records: list[Record]) -> Crash:
    shown = [each for each in records if each.kind in ("step", "sleep", "event", "child")]
    running = [each for each in shown if each.status == "running"]
    place = "before the first step"
    if running:
        place = f"in step {', '.join(dict.fromkeys(repr(each.name) for each in running))}"
    elif shown:
        last = shown[-1]
        place = f"{'in' if last.status == 'waiting' else 'after'} {last.kind} {last.name!r}"
    return Crash(f"after commit {commits}, {place}", any(each.at_most_once for each in running))

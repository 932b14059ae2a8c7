"""A store in memory for crash tests: it crashes an engine at a commit, and skips idle time.

A crash comes as late as possible after a commit: in place of the next one. The steps in flight have
then had their effects, and the store does not know.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from holon_actors.durable.client import JobFilter, JobStore, read_records
from holon_actors.durable.errors import JobPaused
from holon_actors.durable.host import JobRunner
from holon_actors.durable.rows import Head, Record, keys
from holon_actors.jobs import FINISHED, STATUSES
from holon_actors.storage.memory_store import MemoryStore
from holon_actors.storage.store import Range, Snapshot, Store, Write

__all__ = ["Crash", "CrashStore", "CrashingConnection"]

_JOBS_MAX = 100_000
_UNFINISHED = tuple(status for status in STATUSES if status not in FINISHED)


@dataclass(frozen=True)
class Crash:
    """Where a job was when its engine crashed."""

    place: str  # such as "after commit 3, in step 'charge'"
    is_outcome_unknown: bool  # a step with `idempotent=False` was in flight


class CrashingConnection:
    """One engine's connection to a store. It applies only `commits` commits, apart from those of
    the engine's lease, whose deletion lets the next engine take over at once.

    `get_runner` returns the job runner that a crash aborts, if the engine has one yet.
    """

    name = MemoryStore.name

    def __init__(
        self, store: Store, commits: int | None, get_runner: Callable[[], JobRunner | None]
    ) -> None:
        self.has_crashed = False
        self._store = store
        self._commits = commits
        self._get_runner = get_runner

    async def read(self, ranges: Sequence[Range], counted: Sequence[Range] = ()) -> Snapshot:
        """See `Store.read`."""
        return await self._store.read(ranges, counted)

    async def commit(self, writes: Sequence[Write]) -> Sequence[bool]:
        """See `Store.commit`."""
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
        if not self.has_crashed and (runner := self._get_runner()) is not None:
            runner.abort()
        self.has_crashed = True

    def close(self) -> None:
        """Do nothing: the next engine needs the rows."""


class CrashStore:
    """The store of one crash test. Its time is `clock` plus the time that was skipped."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self.store = MemoryStore(self._now)
        self._clock = clock
        self._skipped_s = 0.0
        self._jobs = JobStore(self.store, retention_s=0.0)  # it only reads

    def _now(self) -> float:
        return self._clock() + self._skipped_s

    async def skip_idle_time(self, job_id: str, runner: JobRunner) -> str | None:
        """Skip to the next timer if all jobs only wait. Returns None while the job can continue,
        "" once it has finished, and else why it is stuck.
        """
        heads = await self._unfinished()
        if all(head.id != job_id for head in heads):
            return ""
        for head in (each for each in heads if each.status == "paused"):
            return str(JobPaused(head.id, head.pause_reason or "", head.step, head.error))
        runner.poll_soon()
        if any(_can_run(head, job_id, runner) for head in heads):
            return None
        now = self._now()
        if (await self.store.read([keys.until(keys.TIMERS, now, 1)])).rows[0]:
            return None
        if runner.runs:  # their timers are those of the event loop
            for run in tuple(runner.runs.values()):
                if run.head.status == "waiting" and run.journal.is_idle:
                    run.release()
            return None
        if timers := [head.wake_at for head in heads if head.wake_at is not None]:
            self._skipped_s += max(min(timers) - now, 0.0)
            return None
        waits = [each for each in await self._records() if each.status == "waiting"]
        names = ", ".join(repr(each.name) for each in waits if each.kind == "event")
        return f'the job waits for an event that the case does not have in "events": {names}'

    async def crash_after(self, commits: int) -> Crash:
        """Describe where the unfinished jobs are, after a crash."""
        return _crash_at(commits, await self._records())

    async def _unfinished(self) -> list[Head]:
        return await self._jobs.listed.newest(_JOBS_MAX, JobFilter(_UNFINISHED))

    async def _records(self) -> list[Record]:
        """Return the records of all unfinished jobs, in the order of their start."""
        records = []
        for head in await self._unfinished():
            records += await read_records(self._jobs.connection, head.id)
        return sorted(records, key=lambda each: each.started_at)


def _can_run(head: Head, job_id: str, runner: JobRunner) -> bool:
    """Return False for a job that waits, and for a submitted one that no engine will take."""
    if head.id != job_id and head.parent is None and runner.registry.is_unknown(head.flow):
        return False
    is_delayed = head.status == "queued" and not head.has_started
    return head.ready_at is not None or not (is_delayed or head.status == "waiting")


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

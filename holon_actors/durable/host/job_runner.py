"""The state of a running engine: the jobs that it owns, and whether it has room for more."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import partial
from typing import Any

from holon_actors.actors.system import is_simulated
from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.limits import Limits, Slots
from holon_actors.durable.claiming.polling import Poller
from holon_actors.durable.claiming.unknown_children import UnknownChildren
from holon_actors.durable.client.new_jobs import NewJob
from holon_actors.durable.client.unreadable import Unreadable
from holon_actors.durable.connection.periodic_tasks import PeriodicTask
from holon_actors.durable.connection.store_connection import POLL_S, StoreConnection
from holon_actors.durable.host.changed_jobs import ChangedJobs
from holon_actors.durable.host.cleanup import delete_expired
from holon_actors.durable.host.job_run import JobRun
from holon_actors.durable.host.report import Report
from holon_actors.durable.host.step_run import StepRun
from holon_actors.durable.host.thread_limits import ThreadLimit
from holon_actors.durable.host.time_slice import TimeSlice
from holon_actors.durable.replay.calls import Step
from holon_actors.durable.replay.registry import Registry
from holon_actors.durable.rows import keys
from holon_actors.durable.rows.job_rows import JobRows
from holon_actors.durable.rows.layouts import Head, Outcome
from holon_actors.flows.running import current_step
from holon_actors.runtime import Engine

__all__ = ["JobRunner"]

_WAITING_MAX = 2_000  # jobs in memory; those that have waited longest leave first
_LAST_WRITES_S = 5.0  # for which a shutdown waits for the store

_log = logging.getLogger("holon_actors.durable")


class JobRunner:
    """Runs the jobs of one engine. Steps run on `engine`, and all else in `context`."""

    def __init__(
        self,
        connection: StoreConnection,
        registry: Registry,
        engine: Engine,
        context: Context,
        *,
        max_concurrency: int,
        lease_s: float,
        retention_s: float,
    ) -> None:
        self.id = f"{connection.rng.getrandbits(48):012x}"
        self.connection = connection
        self.registry = registry
        self.engine = engine
        self.context = context
        self.retention_s = retention_s
        self.runs: dict[str, JobRun] = {}
        self.capabilities: dict[str, Any] = {}  # see `Lease.capabilities`
        self.has_backlog = False  # the queue has jobs for this engine
        self.is_draining = False
        self.on_unloaded: Callable[[Head, Outcome | None], None] = lambda head, outcome: None
        self.report = Report()
        self.unreadable = Unreadable()
        self.slots = Slots(max_concurrency)
        self.time_slice = TimeSlice(connection.loop, connection.local_time, context)
        self.limits = Limits(connection, self.id, self.spawn)
        self.leases = Leases(self, lease_s)
        self.poller = Poller(self)
        self.changed_jobs = ChangedJobs(self)
        self._renewal = PeriodicTask("lease", self.leases.renew)
        self._polling = PeriodicTask("poller", self.poller.poll)
        self.periodic_tasks = [
            self._renewal,
            self._polling,
            PeriodicTask("retention", partial(delete_expired, connection, self.unreadable)),
            PeriodicTask("paused-jobs", self.changed_jobs.retry),
            PeriodicTask("ownership", self.leases.recover_own),
            PeriodicTask("children", UnknownChildren(self).check),
        ]
        self._max_concurrency = max_concurrency
        self._thread_limits: dict[str, ThreadLimit] = {}
        self._load = 0
        self._loads: dict[JobRun, int] = {}
        self._blocked: dict[JobRun, None] = {}  # their steps wait for limits of their own
        self._blocked_by_flow: Counter[str] = Counter()
        self._waiting: dict[JobRun, None] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._is_empty = asyncio.Event()
        self._last_write_deadline: float | None = None
        registry.on_change = self.renew_soon
        self.spawn(self._unwind_at_the_end())

    async def _unwind_at_the_end(self) -> None:
        """Close the code of all jobs if the event loop ends without a shutdown. The garbage
        collector would run their `finally` blocks outside of any job, and so call steps directly.
        """
        try:
            await self.connection.loop.create_future()
        finally:
            for run in self.runs.values():
                run.close_code()

    def poll_soon(self) -> None:
        """Look for work without waiting for the next poll."""
        self._polling.trigger()

    def renew_soon(self) -> None:
        """Write the lease without waiting for the next renewal."""
        self._renewal.trigger()

    def spawn(
        self, work: Coroutine[Any, Any, None], context: Context | None = None
    ) -> asyncio.Task[None]:
        """Start a task that ends with the engine at the latest."""
        loop = self.connection.loop
        context = context or self.context.copy()
        if loop.get_task_factory() is None:
            task = loop.create_task(work, context=context)
        else:  # an eager task could end before its caller has noted it
            task = asyncio.Task(work, loop=loop, context=context)
        self._tasks[task] = None
        task.add_done_callback(self._task_finished, context=self.context)
        return task

    def _task_finished(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.error("engine %s: internal error", self.id, exc_info=error)

    def is_in_process(self, step: Step) -> bool:
        """Return whether a step runs in a worker process."""
        return (
            self.engine._isolations.placement_of(step.flow, step.isolation).isolation == "process"
        )

    def thread_limit_of(self, step: Step) -> ThreadLimit | None:
        """Return the limit of a sync step that runs in a thread, or None."""
        if step.flow.is_async or is_simulated(self.connection.loop):
            return None
        if self.engine._isolations.placement_of(step.flow, step.isolation).isolation != "thread":
            return None
        if step.name not in self._thread_limits:
            self._thread_limits[step.name] = ThreadLimit(self, step.name)
        return self._thread_limits[step.name]

    # --- room ---

    @property
    def free_slots(self) -> int:
        """The number of further jobs that would find a free slot."""
        return self._max_concurrency - self._load if self.takes_jobs else 0

    @property
    def takes_jobs(self) -> bool:
        """False during a shutdown, and until a lease that has expired is written again."""
        return not self.is_draining and self.leases.is_held

    def is_blocked(self, flow: str) -> bool:
        """Return whether enough jobs of a flow wait for limits already."""
        return self._blocked_by_flow[flow] >= self._max_concurrency

    def account(self, run: JobRun, load: int, *, is_blocked: bool, is_waiting: bool) -> None:
        """Note how many slots a job uses, and what it waits for."""
        freed = self._loads.get(run, 0) - load
        self._load -= freed
        self._loads[run] = load
        was_blocked = run in self._blocked
        if is_blocked != was_blocked:
            self._blocked_by_flow[run.head.flow] += 1 if is_blocked else -1
            if is_blocked:
                self._blocked[run] = None
            else:
                del self._blocked[run]
        if not is_waiting:
            self._waiting.pop(run, None)
        elif run not in self._waiting:
            self._waiting[run] = None
            if len(self._waiting) > _WAITING_MAX:
                longest = next(iter(self._waiting))
                del self._waiting[longest]
                longest.release()
        if self.has_backlog and self.free_slots > 0 and (freed > 0 or was_blocked > is_blocked):
            self.poll_soon()

    def running_step(self) -> StepRun | None:
        """Return the step that the calling code belongs to, if it runs here."""
        info = current_step.get()
        run = None if info is None else self.runs.get(info.job_id)
        if info is None or run is None:
            return None
        return next((s for c, s in run.operations.steps.items() if c.key.text == info.key), None)

    # --- jobs ---

    def has_owned(self, key: bytes, job_id: str) -> bool:
        """Return whether a row of ownership is this engine's, for a job in its memory."""
        return job_id in self.runs and key.startswith(keys.owned(self.id))

    async def create(self, job: NewJob, *, retry_config_errors: bool = False) -> bool:
        """Store a new job, and start it here if it need not wait. Returns False if its id is
        taken.
        """
        head = job.head
        connection = self.connection
        flow = self.registry.flow_of(head, self.leases.peers)
        is_next = self.free_slots > 0 and not self.has_backlog and not self.is_blocked(head.flow)
        if flow is None or not is_next or head.ready_at is None or head.id in self.runs:
            is_created = await connection.write(
                job.write(connection.new_row_version()), retry_config_errors=retry_config_errors
            )
            if is_created and flow is not None and head.wake_at is None:
                self.has_backlog = True
                if self.free_slots > 0:
                    self.poll_soon()
            return is_created
        job.claim(self.id)
        run = self._add(JobRun(self, job, flow))
        created = connection.write(
            job.write(connection.new_row_version()), retry_config_errors=retry_config_errors
        )

        def start(_: object) -> None:
            if created.cancelled() or created.exception() or not created.result():
                run.drop()
            else:
                run.start(job.given, [])

        created.add_done_callback(start, context=self.context)
        try:
            return await asyncio.shield(created)  # or a stored job would wait for its recovery
        except asyncio.CancelledError:
            if self.is_draining:
                created.cancel()
            else:
                connection.detach(created)
            raise

    def claim(self, job: JobRows) -> asyncio.Future[bool] | None:
        """Take a job without an owner, if it is for this engine. The future tells whether the claim
        has succeeded.
        """
        flow = self.registry.flow_of(job.head, self.leases.peers)
        if flow is None or job.head.id in self.runs or not self.takes_jobs:
            return None
        job.claim(self.id)
        run = self._add(JobRun(self, job, flow))
        self.spawn(run.load())
        return run.journal.durable()

    def _add(self, run: JobRun) -> JobRun:
        self.runs[run.head.id] = run
        self._is_empty.clear()
        self.account(run, 1, is_blocked=False, is_waiting=False)
        return run

    def remove(self, run: JobRun) -> None:
        """Forget a job."""
        del self.runs[run.head.id]
        self.account(run, 0, is_blocked=False, is_waiting=False)
        del self._loads[run]
        if not self.runs:
            self._is_empty.set()

    def job_unloaded(self, head: Head, outcome: Outcome | None) -> None:
        """Note the last write of a job: it has finished or paused, or was released."""
        self.report.job_unloaded(head, outcome)
        if head.pause_reason == "flow-changed":
            self.changed_jobs.note_mismatch(head)
        self.on_unloaded(head, outcome)
        if head.ready_at is not None:
            self.poll_soon()

    # --- shutdown ---

    async def drain(self, timeout_s: float | None) -> None:
        """Start no further step, and release each job when its steps in flight have ended, or after
        `timeout_s`.
        """
        self.is_draining = True
        for run in tuple(self.runs.values()):
            run.release()
        if not await self._wait_empty(timeout_s):
            if busy := sum(bool(run.operations.steps) for run in self.runs.values()):
                _log.warning("the drain timeout has ended: steps of %d job(s) are stopped", busy)
            for run in tuple(self.runs.values()):
                run.release_now()
            await self._wait_empty(self.last_writes_s())

    def last_writes_s(self) -> float:
        """Return how long a shutdown still waits for the store. All its waits share one limit."""
        now = self.connection.local_time()
        if self._last_write_deadline is None:
            self._last_write_deadline = now + _LAST_WRITES_S
        return max(self._last_write_deadline - now, POLL_S)

    async def _wait_empty(self, timeout_s: float | None) -> bool:
        try:
            async with asyncio.timeout(timeout_s):
                while self.runs:
                    await self._is_empty.wait()
        except TimeoutError:
            return False
        return True

    def abort(self) -> None:
        """Forget all jobs without a write. Other engines take them over."""
        self.is_draining = True
        for run in tuple(self.runs.values()):
            run.drop()
        for task in self._tasks:
            task.cancel()

    async def wait_for_tasks(self) -> None:
        """Return when the tasks that `abort` has cancelled have ended."""
        if self._tasks:
            await asyncio.wait(list(self._tasks), timeout=_LAST_WRITES_S)

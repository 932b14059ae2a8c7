"""The methods of a `DurableEngine` that need only the store."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections.abc import Generator
from contextlib import suppress
from functools import lru_cache
from types import ModuleType
from typing import Any, Generic, TypedDict, TypeVar, Unpack, overload

from holon_actors.durable.client.job_store import JobStore
from holon_actors.durable.client.keyed_jobs import IF_QUEUED, IfQueued
from holon_actors.durable.client.new_jobs import NewJob, check_id, new_job
from holon_actors.durable.client.outcomes import FinalState
from holon_actors.durable.client.reports import DurableJobDetails, info_of
from holon_actors.durable.client.schedule_reports import ScheduleInfo, read_schedules
from holon_actors.durable.codec import load_error, values
from holon_actors.durable.errors import JobPaused
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import Head
from holon_actors.flows import Flow
from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.jobs import FINISHED, STATUSES, JobInfo, JobStatus, Progress
from holon_actors.runtime.options import PriorityLevel, level_of
from holon_actors.runtime.outside_waits import without_slot
from holon_actors.storage.store import Store
from holon_actors.typed_values.setting_checks import check_integer, check_one_of, require

__all__ = ["DurableJob", "JobClient", "JobOptions"]

T = TypeVar("T")

CANCEL_WAIT_S = 3.0


class JobOptions(TypedDict, total=False):
    """The keyword arguments of `submit` and `execute`."""

    id: str | None
    timeout: Duration | None
    priority: PriorityLevel
    delay: Duration
    key: str | None
    if_queued: IfQueued


class DurableJob(Generic[T]):
    """A job in a store. `await job` returns its result, or raises its error or `JobPaused`.

    A caller that stops waiting does not cancel the job. The result has your classes if this process
    has imported or submitted the flow, and is plain data otherwise.
    """

    def __init__(self, client: JobClient, job_id: str, head: Head | None = None) -> None:
        self._client = client
        self._id = job_id
        self._head = head

    @property
    def id(self) -> str:
        """The id by which any engine of the store finds the job."""
        return self._id

    @property
    def status(self) -> JobStatus:
        """The job's status, as last seen by this object. `describe` reads the current one."""
        return "queued" if self._head is None else self._head.status

    @property
    def progress(self) -> Progress:
        """The number of finished steps, as last seen by this object."""
        info = self._head and info_of(self._head)
        return Progress(info.done, info.total) if info else Progress(0, None)

    def cancel(self) -> asyncio.Task[JobInfo]:
        """Cancel the job, as `DurableEngine.cancel` does. You need not await the result."""
        return self._client._in_background(self._client.cancel(self._id))

    def __await__(self) -> Generator[Any, None, T]:
        return self._result().__await__()

    async def _result(self) -> Any:
        self._head, outcome = await self._client._final_state_of(self._id)
        head = self._head
        if outcome is None:
            raise JobPaused(head.id, head.pause_reason or "", head.step, head.error)
        if self._client._registry.is_unknown(head.flow):
            _allow_imported(head.flow, len(sys.modules))
        if outcome.is_error:
            raise load_error(outcome.data)
        return self._client._result_of(outcome.data)

    def __repr__(self) -> str:
        return f"<job {self._id!r}>"


class JobClient:
    """Submits and manages jobs. Any thread and event loop may use it, also after a fork.

    Its methods raise `StoreUnavailable` if the store does not respond for 30 s, and `ConfigError`
    if it cannot be used.
    """

    def __init__(self, store: Store, registry: Registry, retention_s: float) -> None:
        self._store = store
        self._registry = registry
        self._retention_s = retention_s
        self._own_jobs: JobStore | None = None  # of the event loop on which the engine runs
        self._pid = os.getpid()
        self._of_thread = threading.local()
        self._background: set[asyncio.Task[Any]] = set()

    @property
    def _jobs(self) -> JobStore:
        """The jobs, for the running event loop."""
        loop = asyncio.get_running_loop()
        pid = os.getpid()
        own = self._own_jobs
        if own is not None and own.connection.loop is loop and pid == self._pid:
            return own
        found: JobStore | None = getattr(self._of_thread, "jobs", None)
        if found is None or found.connection.loop is not loop or self._of_thread.pid != pid:
            found = self._of_thread.jobs = JobStore(self._store, self._retention_s)
            self._of_thread.pid = pid
        return found

    def _in_background(self, work: Any) -> asyncio.Task[Any]:
        task = asyncio.get_running_loop().create_task(work)
        self._background.add(task)
        task.add_done_callback(self._background.discard)
        return task

    def _result_of(self, data: bytes) -> Any:
        return values.load_as(data, Any)

    async def _final_state_of(self, job_id: str) -> FinalState:
        jobs = self._jobs
        is_local = jobs.runner is not None and job_id in jobs.runner.runs
        try:
            wait = without_slot(jobs.outcomes.wait(job_id, is_local=is_local))
            return await (wait if jobs.runner is None else jobs.runner.without_slot(wait))
        finally:
            if jobs.runner is None:  # a client is never shut down
                jobs.outcomes.close_if_idle()

    @overload
    async def execute(
        self, flow_or_name: Flow[Any, T], data: Any = None, **options: Unpack[JobOptions]
    ) -> T: ...
    @overload
    async def execute(
        self, flow_or_name: Any, data: Any = None, **options: Unpack[JobOptions]
    ) -> Any: ...
    async def execute(
        self,
        flow_or_name: Any,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002  # the name that users expect
        timeout: Duration | None = None,
        priority: PriorityLevel = 0,
        delay: Duration = 0,
        key: str | None = None,
        if_queued: IfQueued = "append",
    ) -> Any:
        """Submit a job and return its result, or raise its error. See `submit`."""
        options: dict[str, Any] = {"timeout": timeout, "priority": priority, "delay": delay}
        job = await self.submit(flow_or_name, data, id=id, key=key, if_queued=if_queued, **options)
        return await job

    @overload
    async def submit(
        self, flow_or_name: Flow[Any, T], data: Any = None, **options: Unpack[JobOptions]
    ) -> DurableJob[T]: ...
    @overload
    async def submit(
        self, flow_or_name: Any, data: Any = None, **options: Unpack[JobOptions]
    ) -> DurableJob[Any]: ...
    async def submit(
        self,
        flow_or_name: Any,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002
        timeout: Duration | None = None,
        priority: PriorityLevel = 0,
        delay: Duration = 0,
        key: str | None = None,
        if_queued: IfQueued = "append",
    ) -> DurableJob[Any]:
        """Store a job, and return it once it is durable. An engine that has the flow runs it.

        Args:
            flow_or_name: a flow, or its name. Input for a name is validated by the engine that
                claims the job.
            data: the input. For several parameters, a list, a tuple or a dict.
            id: at most 512 characters. Submitting the same id again returns the same job, as long
                as it is retained. By default it is random.
            timeout: the time after which the job is cancelled and fails with `JobTimeout`. It
                includes the time in the queue, but not `delay`.
            priority: engines claim jobs with a higher one first.
            delay: the job starts no earlier than this.
            key: 1 to 512 characters, such as a tenant. The jobs of one flow and key form a queue.
                Queues take turns, and each has the flow's `key_concurrency` and `key_rate`.
            if_queued: what to do if the queue has a job that was submitted with "skip" or "replace"
                and has not started. "skip" returns that job. "replace" also gives it this input and
                these options, and a `delay` postpones it to at most ten times that after its first
                submit. Both need a `key` and no `id`.

        Raises:
            KeyReused: the id belongs to a job with another flow, key or input.
            FlowInputError: the input is not valid for the flow.
            CodecError: the input cannot be serialized, or is larger than 16 MB.
        """
        rng = self._jobs.connection.rng
        nonce = rng.randbytes(16)
        job_id = rng.randbytes(16).hex() if id is None else id
        check_id("submit(id)", job_id)
        if key is not None:
            check_id("submit(key)", key)
        check_one_of("submit(if_queued)", if_queued, IF_QUEUED)
        is_possible = if_queued == "append" or (key is not None and id is None)
        require("submit(if_queued)", if_queued, is_possible, "a key= and no id= with it")
        job = new_job(job_id, nonce, flow_or_name, data, name=self._registry.name_of(flow_or_name))
        job.head.key = None if key is None else str.__str__(key)  # such as a member of a `StrEnum`
        return await self._store_job(
            job, timeout=timeout, priority=priority, delay=delay, if_queued=if_queued
        )

    async def _store_job(
        self,
        job: NewJob,
        *,
        timeout: Duration | None,
        priority: PriorityLevel,
        delay: Duration,
        if_queued: IfQueued = "append",
    ) -> DurableJob[Any]:
        """The second half of `submit`, for a job whose input is encoded."""
        timeout_s = None if timeout is None else seconds_of("submit(timeout)", timeout)
        delay_s = seconds_of("submit(delay)", delay, zero=True)
        job.head.priority = level_of(priority)
        jobs = self._jobs
        if if_queued == "append":
            async with jobs.connection.time_limit(job.head.id):
                return DurableJob(self, job.head.id, await jobs.create(job, delay_s, timeout_s))
        async with jobs.connection.time_limit():
            replace = if_queued == "replace"
            head = await jobs.create_unless_queued(job, delay_s, timeout_s, replace=replace)
        return DurableJob(self, head.id, head)

    def job(self, id: str) -> DurableJob[Any]:  # noqa: A002
        """Return the job with an id. Awaiting it raises `JobNotFound` if there is none."""
        _check_string("job(id)", id)
        return DurableJob(self, id)

    async def jobs(
        self,
        most: int = 1_000,
        *,
        status: str | None = None,
        flow: str | None = None,
        before: JobInfo | None = None,
    ) -> list[JobInfo]:
        """Return the newest jobs, newest first: all, or those with a status or of a flow. For the
        next page, pass the last job of a page as `before`.
        """
        check_integer("jobs(most)", most, 1)
        if status is not None:
            check_one_of("jobs(status)", status, STATUSES)
        name = getattr(getattr(flow, "meta", None), "name", flow)
        if name is not None:
            _check_string("jobs(flow)", name)
        jobs = self._jobs
        async with jobs.connection.time_limit():
            heads = await jobs.newest(most, STATUSES if status is None else [status], name, before)
        return [info_of(head) for head in heads]

    async def schedules(self) -> list[ScheduleInfo]:
        """Return all schedules that an engine of the store has ever started, sorted by name."""
        connection = self._jobs.connection
        async with connection.time_limit():
            return await read_schedules(connection)

    async def describe(self, id: str) -> DurableJobDetails:  # noqa: A002
        """Return a job's status and its steps. Raises `JobNotFound`."""
        _check_string("describe(id)", id)
        jobs = self._jobs
        async with jobs.connection.time_limit(id):
            return await jobs.describe(id)

    async def cancel(self, id: str) -> JobInfo:  # noqa: A002
        """Cancel a job, and its children. Raises `JobNotFound`.

        The request is stored when this returns. It waits up to 3 s for the job's steps in flight
        and its cleanup, and returns the status at that time. To wait longer, await the job. A job
        that has finished or is being stopped stays as it is: see `terminate`.
        """
        _check_string("cancel(id)", id)
        jobs = self._jobs
        async with jobs.connection.time_limit(id):
            head = await jobs.cancel(id)
            if head.status in FINISHED or not (await jobs.peers()).has(head.flow):
                return info_of(head)
        with suppress(TimeoutError):
            async with asyncio.timeout(CANCEL_WAIT_S):
                return info_of((await self._final_state_of(id))[0])
        async with jobs.connection.time_limit(id):
            return info_of((await jobs.find(id)).head)

    async def terminate(self, id: str) -> JobInfo:  # noqa: A002
        """End a job and its descendants as `cancelled`, without their cleanup. Callers get
        `JobCancelled`. Raises `JobNotFound`.

        They have ended when this returns, even if no engine has their flows. Async steps in flight
        are cancelled, and all results of such steps are discarded. A finished job stays as it is.
        """
        _check_string("terminate(id)", id)
        jobs = self._jobs
        async with jobs.connection.time_limit(id):
            return info_of(await jobs.terminate(id))

    async def send_event(
        self,
        id: str,  # noqa: A002
        name: str,
        value: Any = None,
        key: str | None = None,
    ) -> bool:
        """Send an event to a job. It is kept until `flows.wait_for_event(name)` takes it. Of the
        events with the same name and `key`, the job gets only the first.

        Returns True once the event is stored, and False if the job has finished. Raises
        `JobNotFound`, and `CodecError` for a value that cannot be stored.
        """
        _check_string("send_event(id)", id)
        check_id("send_event(name)", name)
        if key is not None:
            check_id("send_event(key)", key)
        jobs = self._jobs
        async with jobs.connection.time_limit(id):
            return await jobs.send_event(id, name, value, key)

    async def resume(self, id: str, force: bool = False) -> DurableJob[Any]:  # noqa: A002
        """Continue a failed or paused job, and its failed and paused descendants. The steps from
        whose failures it has not recovered run again, and the others keep their results. A job that
        was cancelled repeats its failed cleanup, and remains cancelled. Of a job that is queued,
        running or waiting, only the paused descendants are resumed.

        `force` accepts a changed flow, steps that ran after the failure, and a second run of a step
        with `idempotent=False`.

        Raises:
            ConfigError: the job is done or cancelled, or needs `force`. Nothing has changed.
            JobNotFound: no job has this id.
        """
        _check_string("resume(id)", id)
        jobs = self._jobs
        async with jobs.connection.time_limit(id):
            return DurableJob(self, id, await jobs.resume(id, force=bool(force)))


@lru_cache(maxsize=1_024)
def _allow_imported(name: str, _modules: int) -> None:
    """Allow the classes of the flows with this name that the process has imported. The number of
    modules is part of the cache key, so that a later import is found.
    """
    for module in tuple(sys.modules.values()):
        if type(module) is ModuleType:  # a lazy one would be loaded
            for each in tuple(vars(module).values()):
                if issubclass(type(each), Flow) and each.meta.name == name:
                    values.allow_flow(each)


def _check_string(setting: str, text: object) -> None:
    require(setting, text, isinstance(text, str), "a string")

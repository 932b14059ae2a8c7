"""What users do with a cluster: execute, map and submit."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Iterable
from contextlib import aclosing
from dataclasses import replace
from typing import Any

from holon_actors.distributed.client.client_actor import FIND_S, Contact
from holon_actors.distributed.client.feeder import BYTES_AHEAD, Feeder
from holon_actors.distributed.client.input_check import InputCheck, check_opening, check_reduce
from holon_actors.distributed.client.job import Job, Progress
from holon_actors.distributed.client.open_job import OpenedJob
from holon_actors.distributed.client.pieces import packed_items, packed_others, slice_size, sliced
from holon_actors.distributed.client.reducers import Reduce, name_of
from holon_actors.distributed.client.results import result_of
from holon_actors.distributed.client.sources import source_of
from holon_actors.distributed.errors import JobNotFound
from holon_actors.distributed.messages import CancelJob, OpenJob
from holon_actors.distributed.reports import (
    DescribeJob,
    DescribeJobs,
    JobDetails,
    JobInfo,
)
from holon_actors.distributed.slices import check_partitionable
from holon_actors.flows import Flow, current_context, flow
from holon_actors.flows.running import current_caller
from holon_actors.trace_context import current_trace

__all__ = ["JobApi"]

CANCEL_S = 0.05  # between two attempts


class JobApi:
    """The methods that `Coordinator` and `CoordinatorClient` share."""

    _contact: Contact
    _plain = False  # results without the classes of the flow: for the command line

    async def execute(
        self,
        served: Any,
        data: Any = None,
        *,
        partition: str | None = None,
        reduce: Reduce | None = None,
        timeout: float | None = None,
        priority: int = 0,
        hash_key: str | None = None,
        progress: Callable[[Progress], None] | None = None,
    ) -> Any:
        """Run a flow on the workers and return its result, or raise its error. `progress` is called
        whenever results arrive.
        """
        opening, check = self._opening(served, timeout, priority, hash_key)
        check_reduce(reduce, partition)
        job = OpenedJob(opening, reduce)

        def changed() -> None:
            if progress is not None:
                progress(Job(self._contact, job).progress)

        try:
            await self._open(job, data, partition, check)
            return await result_of(self._contact, job, changed)
        finally:
            self._contact.close(job)

    async def submit(
        self,
        served: Any,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002  # the name that users expect
        partition: str | None = None,
        reduce: Reduce | None = None,
        timeout: float | None = None,
        priority: int = 0,
        hash_key: str | None = None,
    ) -> Job:
        """Submit a job, and return it once the coordinator has accepted it. The job keeps running
        without this client.

        Its result is available for an hour after it finishes, see `SchedulingSettings.keep`.
        Submitting again with the same `id` returns the same job.
        """
        opening, check = self._opening(served, timeout, priority, hash_key)
        check_reduce(reduce, partition)
        opening = replace(opening, id=id or opening.id, durable=True, reduce=name_of(reduce))
        check_opening(opening)
        job = OpenedJob(opening, reduce)
        try:
            await self._open(job, data, partition, check)
            while not job.is_accepted:
                job.changed.clear()
                await self._contact.wait_changed(job)
        except BaseException:
            self._contact.close(job)
            raise
        if job.ended is not None:
            job.check()
        return Job(self._contact, job)

    def job(self, id: str, *, reduce: Reduce | None = None) -> Job:  # noqa: A002
        """Return a job that this client or another one has submitted.

        Another client's `reduce` function is found automatically if it is a built-in such as `sum`,
        or comes from `math` or `operator`. Pass any other function again.
        """
        known = self._contact.job(id)
        if known is None:
            known = OpenedJob(OpenJob(id, "", durable=True))
            self._contact.open(known)
        known.reduce = reduce or known.reduce
        return Job(self._contact, known)

    async def jobs(self, most: int = 1_000) -> list[JobInfo]:
        """Return the most recent jobs of all clients, newest first. Submitted jobs are listed until
        they expire, other jobs only while they run.
        """
        found: list[JobInfo] = await self._contact.ask(DescribeJobs(most))
        return found

    async def describe(self, id: str) -> JobDetails:  # noqa: A002
        """Return a job's status, a breakdown of its time, and the last lines that its tasks have
        logged. Raises `JobNotFound`.
        """
        found: JobDetails | None = await self._contact.ask(DescribeJob(id))
        if found is None:
            raise JobNotFound(f"no job {id!r} is known to the coordinator")
        return found

    async def cancel(self, id: str) -> JobInfo:  # noqa: A002
        """Cancel a job, for all clients. Returns its final status, because it may have finished
        already. Raises `JobNotFound`.
        """
        found = (await self.describe(id)).info
        while found.status == "running":
            self._contact.send(CancelJob(id))
            try:
                found = (await self.describe(id)).info
            except JobNotFound:  # it was not durable
                return replace(found, status="cancelled")
            if found.status == "running":  # the end is not stored yet, or the leader has died
                await asyncio.sleep(CANCEL_S)
        return found

    async def map(
        self,
        served: Any,
        items: Iterable[Any] | AsyncIterable[Any],
        *,
        ordered: bool = True,
        timeout: float | None = None,
        priority: int = 0,
        hash_key: str | None = None,
    ) -> AsyncGenerator[Any, None]:
        """Run a flow on each item, and yield the results in input order or as they complete.

        `items` may be infinite: read-ahead is bounded. The map is cancelled when you leave its
        loop, immediately if you wrap it in `async with contextlib.aclosing(...)`.
        """
        opening, check = self._opening(served, timeout, priority, hash_key)
        await self.wait_reachable()
        job = OpenedJob(opening)
        source = source_of(items, job.changed)
        self._contact.open(job)
        try:
            feeder = Feeder(self._contact, job, source, check)
            async with aclosing(feeder.results(ordered=ordered)) as results:
                async for result in results:
                    yield result
        finally:
            self._contact.close(job)
            await source.close()

    def _opening(
        self, served: Any, timeout: float | None, priority: int, hash_key: str | None
    ) -> tuple[OpenJob, InputCheck | None]:
        """Return the first message of a job, for a flow, a function or the name of a flow."""
        name, version, repeatable, check = served, None, True, None
        if not isinstance(served, str):
            made = served if isinstance(served, Flow) else flow(served)
            name, version = made.meta.name, made.meta.version
            repeatable, check = not made.meta.at_most_once, InputCheck(made)
        trace = current_trace.get()
        opening = OpenJob(
            id=self._contact.new_id(),
            flow=name,
            version=version,
            repeatable=repeatable,
            priority=priority,
            timeout_s=timeout,
            hash_key=hash_key,
            plain=self._plain,
            trace="" if trace is None else trace.traceparent,
            trace_state="" if trace is None else trace.state,
            baggage="" if trace is None else trace.baggage,
            context=dict(current_context()) or None,
            caller=current_caller.get(),
            code=self._code_of(served),
        )
        check_opening(opening)
        return opening, check

    def _code_of(self, served: Any) -> Any:
        """Return the code of a flow, if workers have to be sent it."""
        return None

    async def wait_reachable(self, timeout: float = FIND_S) -> None:
        """Wait until the leading coordinator is known. Raises `CoordinatorUnreachable`."""
        await self._contact.find(timeout)

    async def _open(
        self, job: OpenedJob, data: Any, partition: str | None, check: InputCheck | None
    ) -> None:
        """Begin a job whose input is there, and send the input."""
        if partition is not None:
            await self._open_slices(job, data, partition, check)
            return
        if check is not None:
            check.items([data], 0)
        ((value, _),) = packed_items([data], 0, job.opened.flow)
        await self.wait_reachable()
        self._contact.open(job)
        self._contact.send(job.input_of(value, 1, complete=True))

    async def _open_slices(
        self, job: OpenedJob, data: Any, partition: str, check: InputCheck | None
    ) -> None:
        others = None
        if isinstance(data, dict) and partition in data:
            others = {name: value for name, value in data.items() if name != partition}
            data = data[partition]
        count = check_partitionable(data, partition)
        if check is not None:
            check.partition(partition, data, others)
        size, task_bytes = slice_size(data, count) if count else (1, 0)
        job.opened = replace(
            job.opened,
            slice_of=partition,
            others=packed_others(others, job.opened.flow) if others else None,
            task_bytes=task_bytes,
        )
        await self.wait_reachable()
        self._contact.open(job)
        for start in range(0, count, size):
            while job.input_bytes > BYTES_AHEAD and job.ended is None and not job.opened.durable:
                job.changed.clear()
                await self._contact.wait_changed(job)
            piece = sliced(data, start, start + size)
            for value, length in packed_items(piece, start, job.opened.flow):
                self._contact.send(job.input_of(value, length, complete=False))
        self._contact.send(job.input_of(None, 0, complete=True))

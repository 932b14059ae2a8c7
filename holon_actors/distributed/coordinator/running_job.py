"""A job that a coordinator has at the moment."""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.distributed.coordinator.job_input import JobInput
from holon_actors.distributed.coordinator.job_log import JobLog
from holon_actors.distributed.coordinator.job_times import JobTimes
from holon_actors.distributed.messages import PROTOCOL, JobEnded, OpenJob, RunBatch
from holon_actors.distributed.reports import LogLine
from holon_actors.distributed.scheduling import JobPlan, JobTasks, Lease, Needs

__all__ = ["RunningJob"]

SPARE_S = 5.0
_NO_LABELS: frozenset[str] = frozenset()


class RunningJob:
    """Input and listeners of a job. Which tasks are done is known to the scheduler."""

    __slots__ = (
        "client",
        "code",
        "failure",
        "followers",
        "input",
        "is_accepted",
        "log",
        "opened",
        "opened_at",
        "slots",
        "submitter",
        "tasks",
        "times",
        "told",
        "until",
        "warning",
    )

    def __init__(self, opened: OpenJob, client: ActorRef[Any] | None, now: float) -> None:
        self.opened = opened
        self.client = client  # which the job needs; None for a durable one that has all its input
        self.submitter = client
        self.opened_at = now
        self.input = JobInput()
        self.followers: list[ActorRef[Any]] = []
        self.told = 0  # tasks whose results are kept, and were told to those who follow
        self.is_accepted = not opened.durable
        self.until = inf if opened.timeout_s is None else now + opened.timeout_s
        self.times: JobTimes | None = None  # once a worker has had a batch
        self.tasks: JobTasks | None = None  # once the scheduler has it
        self.log: JobLog | None = None
        self.code: str | None = None  # of the worker that had the last batch
        self.warning: str | None = None  # the last one
        self.slots = 0  # of its workers, as its client was told
        self.failure: JobEnded | None = None  # it ends so, once the tasks before are done
        if client is not None and not opened.durable:
            self.followers.append(client)

    @property
    def needs(self) -> Needs:
        """What a worker must have. Only of a job that the scheduler has."""
        assert self.tasks is not None
        return self.tasks.work.needs

    def plan(self) -> JobPlan:
        """Return what the scheduler needs to know."""
        opened = self.opened
        return JobPlan(
            id=opened.id,
            flow=(opened.flow, opened.version),
            partition=opened.slice_of is not None,
            repeatable=opened.repeatable,
            priority=opened.priority,
            hash_key=opened.hash_key,
            task_bytes=opened.task_bytes,
            leaves=None if opened.leaves is None else tuple(opened.leaves),
            labels=frozenset(opened.requires) if opened.requires else _NO_LABELS,
            code=opened.own_code or None,
            depth=opened.depth,
            reader=self.client,
        )

    def add_log(self, worker: str, lines: Iterable[LogLine]) -> None:
        """Keep lines of a worker, or of the coordinator."""
        if self.log is None:
            self.log = JobLog()
        self.log.add(worker, lines)

    def batch_of(
        self, lease: Lease, epoch: int, now: float, keep_above: int | None = None
    ) -> RunBatch:
        """Return the message that gives a worker the tasks of a lease."""
        opened = self.opened
        # Workers wait a little longer, so that the job ends with `JobTimeout`, and not with theirs.
        left_s = None if opened.timeout_s is None else self.until - now + SPARE_S
        return RunBatch(
            epoch=epoch,
            lease=lease.number,
            flow=opened.flow,
            version=opened.version,
            start=lease.span[0],
            stop=lease.span[1],
            input=self.input.between(*lease.span),
            slice_of=opened.slice_of,
            others=opened.others,
            timeout_s=left_s,
            trace=opened.trace,
            trace_state=opened.trace_state,
            baggage=opened.baggage,
            context=opened.context,
            caller=opened.caller,
            plain=opened.plain,
            keep_above=keep_above,
            code=opened.code,
            protocol=PROTOCOL,
            composition=opened.composition,
            requires=opened.requires,
            depth=opened.depth,
            hash_key=opened.hash_key,
            priority=opened.priority,
            job=opened.id,
            no_input=opened.no_input,
        )

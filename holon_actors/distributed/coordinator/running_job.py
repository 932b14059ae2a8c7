"""A job that a coordinator has at the moment."""

from __future__ import annotations

from math import inf
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.distributed.coordinator.job_input import JobInput
from holon_actors.distributed.coordinator.job_times import JobTimes
from holon_actors.distributed.messages import OpenJob, RunBatch
from holon_actors.distributed.scheduling import Lease

__all__ = ["RunningJob"]

SPARE_S = 5.0


class RunningJob:
    """Input and listeners of a job. Which tasks are done is known to the scheduler."""

    __slots__ = (
        *("client", "followers", "input", "is_accepted", "opened", "opened_at"),
        *("submitter", "times", "told", "until"),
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
        if client is not None and not opened.durable:
            self.followers.append(client)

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
        )

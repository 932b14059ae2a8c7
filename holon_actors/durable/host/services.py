"""What the jobs of one engine share."""

from __future__ import annotations

from collections.abc import Awaitable
from contextvars import Context
from dataclasses import dataclass
from typing import Any, Protocol, TypeVar

from holon_actors.durable.claiming import (
    Capacity,
    CrashedCode,
    HeldJobs,
    JobSpans,
    Leases,
    OwnedJob,
)
from holon_actors.durable.client import NewJob
from holon_actors.durable.connection import BackgroundTasks, SharedReads, StoreConnection
from holon_actors.durable.host.receipts import Receipts
from holon_actors.durable.host.report import Report
from holon_actors.durable.host.step_slots import StepSlots
from holon_actors.durable.host.time_slice import TimeSlice
from holon_actors.durable.replay import Pause, Registry
from holon_actors.durable.rows import Head, JobInput, Outcome
from holon_actors.flows import Flow
from holon_actors.serving.catalog import module_of

__all__ = ["JobServices", "Runner"]

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class JobServices:
    """The parts of an engine that a running job uses. None of them knows the other jobs."""

    connection: StoreConnection
    reads: SharedReads
    context: Context  # of the job's code and of callbacks
    tasks: BackgroundTasks
    time_slice: TimeSlice
    registry: Registry
    leases: Leases
    capacity: Capacity
    steps: StepSlots
    crashed_code: CrashedCode
    held_jobs: HeldJobs
    receipts: Receipts
    report: Report
    spans: JobSpans
    retention_s: float

    def note_start(self, head: Head, given: JobInput, flow: Flow[Any, Any]) -> Pause | None:
        """Note that a job's code is about to run, or return a pause if it is another flow's."""
        if (pause := self.report.check_module(head, given.module, flow)) is not None:
            if head.is_forced or self.registry.allows_stand_ins:
                head.accepted_module = module_of(flow)
            elif head.accepted_module != module_of(flow):
                return pause
        head.started_at = head.started_at or self.connection.now()
        self.spans.open(head, given)
        return None


class Runner(Protocol):
    """What a job reports to the part that keeps it in memory."""

    async def create(self, job: NewJob) -> bool:
        """Store a child job. Returns False if its id is taken."""

    def poll_soon(self) -> None:
        """Poll at once, as a write has woken another job."""

    def note_waiting(self, run: Any, *, is_waiting: bool) -> None:
        """Note whether the job only waits."""

    def without_slot(self, wait: Awaitable[T]) -> Awaitable[T]:
        """Free the slot of the calling step during a wait."""

    def replace(self, run: Any) -> None:
        """Keep this object for its job from now on."""

    def remove(self, run: OwnedJob) -> None:
        """Forget the job."""

    def job_unloaded(self, head: Head, outcome: Outcome | None) -> None:
        """Note the job's last write."""

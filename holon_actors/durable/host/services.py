"""What the jobs of one engine share."""

from __future__ import annotations

from contextvars import Context
from dataclasses import dataclass

from holon_actors.durable.claiming import Capacity, CrashedCode, HeldJobs, JobSpans, Leases
from holon_actors.durable.connection import BackgroundTasks, SharedReads, StoreConnection
from holon_actors.durable.host.receipts import Receipts
from holon_actors.durable.host.report import Report
from holon_actors.durable.host.step_slots import StepSlots
from holon_actors.durable.host.time_slice import TimeSlice
from holon_actors.durable.replay import Registry

__all__ = ["JobServices"]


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

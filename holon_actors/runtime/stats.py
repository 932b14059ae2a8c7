"""The statistics that `Engine.stats()` returns."""

from dataclasses import dataclass
from typing import Literal

from holon_actors.util.wire_names import wire_named


@dataclass(slots=True)
class Counters:
    """Counts of executions by their outcome, and of events on the way. They never decrease."""

    submitted: int = 0
    succeeded: int = 0
    failed: int = 0
    cancelled: int = 0
    timed_out: int = 0
    rejected: int = 0
    retries: int = 0
    executor_crashes: int = 0
    worker_crashes: int = 0


@wire_named("holon_actors.runtime.stats.LeaseInfo")
@dataclass(frozen=True, slots=True)
class LeaseInfo:
    """Describes the execution that occupies one of an engine's slots, in `EngineStats`.

    "Lease" here means the grant of a slot. It does not expire.
    """

    number: int
    execution: str | None  # id of the current execution, or None between two executions
    flow: str | None
    isolation: str
    executor: str
    state: Literal["running", "abandoned", "waiting"]
    age: float  # seconds since the start of the current execution


@wire_named("holon_actors.runtime.stats.EngineStats")
@dataclass(frozen=True, slots=True, kw_only=True)
class EngineStats:
    """A snapshot of one engine's state. The counts are numbers of executions."""

    state: str  # "running", "draining" or "closed"
    max_concurrency: int
    queued: int  # waiting for a slot
    running: int  # occupying a slot, with a caller that waits for the outcome
    # Occupying a slot after a cancellation or timeout: the flow is being stopped, or runs in a
    # thread, which cannot be stopped.
    abandoned: int
    waiting_for_children: int  # without a slot until their nested executions end
    waiting_for_admission: int  # a slot is free, but the process tree exceeds its limits
    waiting_for_rate: int  # a slot is free, but the rate limit is reached
    retrying: int  # waiting for their next attempt
    submitted: int
    succeeded: int
    failed: int
    cancelled: int
    timed_out: int
    rejected: int  # rejected because the queue was full, or a served flow was overloaded
    retries: int
    executor_crashes: int
    worker_crashes: int
    executors: int
    worker_pids: tuple[int, ...]
    leases: tuple[LeaseInfo, ...]

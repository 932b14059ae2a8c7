"""Decides which jobs an engine owns: its lease, takeovers, timers, the next jobs, and limits."""

from holon_actors.durable.claiming.capacity import Capacity
from holon_actors.durable.claiming.crashed_code import (
    CRASHES_TO_ISOLATE,
    POISON_BLAMES,
    CrashedCode,
)
from holon_actors.durable.claiming.flow_ranges import FlowRanges
from holon_actors.durable.claiming.held_jobs import HeldJobs
from holon_actors.durable.claiming.job_spans import JobSpans
from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.limits import PATIENCE_S, Limits
from holon_actors.durable.claiming.next_jobs import NextJobs
from holon_actors.durable.claiming.owned_jobs import Claim, OwnedJob
from holon_actors.durable.claiming.polling import IDLE_POLL_S, Poller
from holon_actors.durable.claiming.processes import is_gone
from holon_actors.durable.claiming.reservations import Reservations
from holon_actors.durable.claiming.slots import Release
from holon_actors.durable.claiming.stopping_jobs import StoppingJobs
from holon_actors.durable.claiming.takeover import Takeover
from holon_actors.durable.claiming.timers import Timers
from holon_actors.durable.claiming.unknown_children import UnknownChildren

__all__ = [
    "CRASHES_TO_ISOLATE",
    "IDLE_POLL_S",
    "PATIENCE_S",
    "POISON_BLAMES",
    "Capacity",
    "Claim",
    "CrashedCode",
    "FlowRanges",
    "HeldJobs",
    "JobSpans",
    "Leases",
    "Limits",
    "NextJobs",
    "OwnedJob",
    "Poller",
    "Release",
    "Reservations",
    "StoppingJobs",
    "Takeover",
    "Timers",
    "UnknownChildren",
    "is_gone",
]

"""Decides which jobs an engine owns: its lease, takeovers, timers, the next jobs, and limits."""

from holon_actors.durable.claiming.capacity import Capacity
from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.limits import Limits, Release, Slots
from holon_actors.durable.claiming.next_jobs import NextJobs
from holon_actors.durable.claiming.owned_jobs import Claim
from holon_actors.durable.claiming.polling import Poller
from holon_actors.durable.claiming.stopping_jobs import StoppingJobs
from holon_actors.durable.claiming.takeover import Takeover
from holon_actors.durable.claiming.timers import Timers
from holon_actors.durable.claiming.unknown_children import UnknownChildren

__all__ = [
    "Capacity",
    "Claim",
    "Leases",
    "Limits",
    "NextJobs",
    "Poller",
    "Release",
    "Slots",
    "StoppingJobs",
    "Takeover",
    "Timers",
    "UnknownChildren",
]

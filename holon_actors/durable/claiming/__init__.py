"""Decides which jobs an engine owns: its lease, takeovers, timers, the next jobs, and limits.

Engines have no coordinator. Each polls the store, and *claims* a job by writing its own id into the
job's row. It then *owns* the job until it finishes or releases it, or until its lease expires.

Start with `next_jobs.Poller`, which makes one read for each poll and passes the rows to the other
parts. `fleet`, `lease_reads`, `orphans`, `plan` and `sharing` hold the pure decisions.

Where to make a change:

- The renewal of a lease: `own_lease.py`; while the event loop is late, `lease_keeper.py`.
- Which engines are dead: `fleet.py`; after a jump of the store's clock, `clock_jumps.py`.
- The takeover of a dead engine's jobs: `waking.py`; the search for them, `orphans.py`.
"""

from holon_actors.durable.claiming.claimer import Capacity, Claimer, OwnedJob
from holon_actors.durable.claiming.engine_process import is_gone
from holon_actors.durable.claiming.fleet import Fleet
from holon_actors.durable.claiming.fleet_watch import FleetWatch
from holon_actors.durable.claiming.limits import LIMIT_WAIT_S, JobLimits, Reservations
from holon_actors.durable.claiming.next_jobs import NextJobs, Poller
from holon_actors.durable.claiming.own_lease import OwnLease
from holon_actors.durable.claiming.plan import IDLE_POLL_S, next_spread
from holon_actors.durable.claiming.queues import FlowRanges, WaitListJobs
from holon_actors.durable.claiming.read_ahead import ORDER_VALID_S
from holon_actors.durable.claiming.retention import delete_expired, expired_range
from holon_actors.durable.claiming.slots import (
    CrashedCode,
    Release,
)
from holon_actors.durable.claiming.waking import (
    JobSpans,
    StoppingJobs,
    Takeover,
    Timers,
    UnknownChildren,
)

__all__ = [
    "IDLE_POLL_S",
    "LIMIT_WAIT_S",
    "ORDER_VALID_S",
    "Capacity",
    "Claimer",
    "CrashedCode",
    "Fleet",
    "FleetWatch",
    "FlowRanges",
    "JobLimits",
    "JobSpans",
    "NextJobs",
    "OwnLease",
    "OwnedJob",
    "Poller",
    "Release",
    "Reservations",
    "StoppingJobs",
    "Takeover",
    "Timers",
    "UnknownChildren",
    "WaitListJobs",
    "delete_expired",
    "expired_range",
    "is_gone",
    "next_spread",
]

"""What all parts of claiming know of their engine, and of the jobs that it has in memory.

`Claimer` bundles the engine's connection, flows, leases and jobs, so that each part needs only that
one object. `Capacity` answers whether the engine can take another job. An engine has one *slot* for
each step that may run at once. A job uses a slot for each running step, and none while it only
waits. A job is *blocked* while all its steps wait for limits of their own, such as a
`max_concurrency`. It then uses no slot either, so blocked jobs are counted for each flow, or the
engine would claim a whole queue of them.

To *claim* a job is to become its owner. A *poll* is the engine's periodic read of the store, and
its *lease* is the row that shows that it is alive. A job's *head* is the row with its state. A
*wait list* has the jobs that went back to the store to wait for a limit. A *stopping* job was
cancelled or has timed out, and still has to run its cleanup. While a flow is *suspended*, none of
its jobs start.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from holon_actors.durable.claiming.fleet import Fleet
from holon_actors.durable.claiming.own_lease import OwnLease
from holon_actors.durable.claiming.plan import slots_due
from holon_actors.durable.client import Unreadable, held_names
from holon_actors.durable.replay import Registry
from holon_actors.flows import Flow
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Head, JobRows, keys, life_cycle
from holon_actors.storage.store import Range, Row, Snapshot, Write

_SUSPENDED = keys.under(keys.SUSPENDED)

# An engine holds at most this many jobs whose cleanup runs or waits for a slot.
_STOPPING_MAX = 1_000


class SuspendedFlows:
    """The suspended flows, as the last poll has read them. A suspension that this engine makes
    itself counts at once.
    """

    def __init__(self) -> None:
        # Adds the other names that the same flows have on this engine.
        self.with_other_names: Callable[[Iterable[str]], set[str]] = set
        self._flows: set[str] = set()
        # The flows that this engine has suspended since the read of the current poll started.
        self._added: set[str] = set()

    def __contains__(self, flow: str) -> bool:
        return flow in self._flows

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._flows))

    def holds_back(self, head: Head) -> bool:
        """Return whether a job must neither be claimed nor start."""
        return head.flow in self._flows and not life_cycle.is_in_progress(head)

    def add(self, flow: str) -> None:
        """Note a suspension that has just been stored."""
        self._flows |= self.with_other_names([flow])
        self._added.add(flow)

    def next_range(self) -> Range:
        """Return the range that the next poll reads."""
        self._added.clear()
        return _SUSPENDED

    def observe(self, rows: Sequence[Row]) -> bool:
        """Take the rows of `next_range`. Returns whether the flows have changed."""
        if not rows and not self._flows:
            return False
        before = self._flows
        self._flows = self.with_other_names([*held_names(rows), *self._added])
        return before != self._flows


class Capacity:
    """The free slots of an engine. `on_free` is called when a queued job would find one."""

    def __init__(self, max_concurrency: int, lease: OwnLease, on_free: Callable[[], None]) -> None:
        self.has_backlog = False  # True while the store's queue has jobs for this engine.
        self.is_draining = False
        self.jobs_left = math.inf  # How many more jobs the engine may claim, for `--max-tasks`.
        self.suspended = SuspendedFlows()
        self._max_concurrency = max_concurrency
        self._lease = lease
        self._on_free = on_free
        self._used = 0  # The slots that all jobs use together.
        self._used_by_job: dict[str, int] = {}
        # The slots that the jobs use or wait for, by their priority and their queue.
        self.load: dict[tuple[int, Hashable], int] = {}
        self._blocked: set[str] = set()  # jobs whose steps wait for limits of their own
        self._blocked_by_flow: Counter[str] = Counter()
        # The flows of which no further jobs are claimed. A flow is added when `max_concurrency` of
        # its jobs are blocked, and removed when only half as many are.
        self._left_flows: set[str] = set()
        # Jobs that are being stopped. They use no slots here, so that other jobs run meanwhile.
        self._stopping: set[str] = set()

    @property
    def free_slots(self) -> int:
        """The number of further jobs that would find a free slot. It may be negative."""
        return self._max_concurrency - self._used if self.takes_jobs else 0

    @property
    def takes_jobs(self) -> bool:
        """False during a shutdown, and until a lease that has expired is written again."""
        return not self.is_draining and self._lease.is_held and self.jobs_left > 0

    @property
    def takes_stopping_jobs(self) -> bool:
        """True if the engine loads further jobs to stop them, for which it needs no free slot."""
        return self.takes_jobs and len(self._stopping) < _STOPPING_MAX

    def slots_for_wait_list(self, priority: int) -> int:
        """Return how many jobs that have waited for a limit the engine takes back. They were
        claimed before those in the queue, so a full engine takes one too.
        """
        if self.free_slots >= 0:
            return max(self.free_slots, 1)
        return slots_due(self.load, priority, "held", self._max_concurrency)

    @property
    def has_blocked_jobs(self) -> bool:
        """True while any job waits for limits of its own."""
        return bool(self._blocked)

    def is_blocked(self, flow: str) -> bool:
        """Return whether enough jobs of a flow wait for limits already."""
        return self._blocked_by_flow[flow] >= self._max_concurrency

    def may_start_now(self, flow: str) -> bool:
        """Return whether a new job may start without the queue, as it would overtake no other."""
        is_held_back = self.has_backlog or self.is_blocked(flow) or flow in self.suspended
        return self.free_slots > 0 and not is_held_back

    def note_use(self, job: Head, slots: int, *, is_blocked: bool = False) -> None:
        """Note how many slots a job uses, and whether its steps wait for limits of their own."""
        if job.stopping:
            if slots:
                self._stopping.add(job.id)
            else:
                self._stopping.discard(job.id)
            slots = 0

        freed = self._used_by_job.pop(job.id, 0) - slots
        if freed:
            self._used -= freed
            rank = job.priority, job.queue
            used = self.load.pop(rank, 0) - freed
            if used:
                self.load[rank] = used
        if slots:
            self._used_by_job[job.id] = slots

        was_blocked = job.id in self._blocked
        needs_jobs = was_blocked != is_blocked and self._note_blocked(job, is_blocked=is_blocked)
        has_made_room = freed > 0 or (was_blocked and not is_blocked)
        can_take_more = needs_jobs or (self.has_backlog and has_made_room)
        if can_take_more and self.free_slots > 0:
            self._on_free()

    def _note_blocked(self, job: Head, *, is_blocked: bool) -> bool:
        """Note that a job has become blocked, or no longer is. Returns whether to claim more jobs
        of its flow now, before their limit falls idle.
        """
        if is_blocked:
            self._blocked.add(job.id)
            self._blocked_by_flow[job.flow] += 1
        else:
            self._blocked.remove(job.id)
            self._blocked_by_flow[job.flow] -= 1
        if self.is_blocked(job.flow):
            self._left_flows.add(job.flow)
        is_half = self._blocked_by_flow[job.flow] <= self._max_concurrency // 2
        if is_half and job.flow in self._left_flows:
            self._left_flows.remove(job.flow)
            return True
        return False


class OwnedJob(Protocol):
    """A job in the memory of its owner."""

    @property
    def head(self) -> Head:
        """The job's row, with the changes that are not written yet."""

    def note_inbox_marker(self, key: bytes) -> None:
        """Have the job read its inbox, and then delete this marker."""

    def confirm_ownership(self) -> None:
        """Have the job write its row, which fails if another engine has taken it over."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Claimer:
    """An engine that claims jobs. No caller waits for its reads and writes, so they also retry
    after a `ConfigError`.
    """

    connection: StoreConnection
    registry: Registry
    lease: OwnLease
    fleet: Fleet
    capacity: Capacity
    owned: Mapping[str, OwnedJob]  # by id
    # Claims a job without an owner. The future is True once the claim is committed. It returns None
    # for a job that this engine cannot take.
    claim: Callable[[JobRows], asyncio.Future[bool] | None]
    unreadable: Unreadable = field(default_factory=Unreadable)
    # By id, the queued jobs that are for a namesake on another engine. A poll reads past them.
    left_to_namesakes: dict[str, Head] = field(default_factory=dict)

    def flow_names(self) -> tuple[str, ...]:
        """Return the flows of which the engine may run jobs."""
        return self.registry.names(self.fleet.peers)

    def flow_of(self, head: Head) -> Flow[Any, Any] | None:
        """Return the flow on which a job runs here, or None if it is for another engine."""
        return self.registry.flow_of(head, self.fleet.peers)

    def flow_for(self, name: str, version: bytes) -> Flow[Any, Any] | None:
        """Like `flow_of`, for a name and the version of a key."""
        return self.registry.flow_for(name, version, self.fleet.peers)

    async def jobs(self, ids: Iterable[str]) -> list[JobRows | None]:
        """Return the jobs with these ids, and None for each that is missing or unreadable."""
        rows = await self.get([keys.head(job_id) for job_id in ids])
        return [self.unreadable.job_of(row) for row in rows]

    async def get(self, row_keys: Sequence[bytes]) -> list[Row | None]:
        """Return the rows with these keys."""
        return await self.connection.get(row_keys)

    async def read(self, ranges: Sequence[Range]) -> Snapshot:
        """Return the rows of these ranges."""
        return await self.connection.read(ranges)

    def write(self, write: Write) -> asyncio.Future[bool]:
        """Commit a write. The result is False if its guard does not hold."""
        return self.connection.write(write)

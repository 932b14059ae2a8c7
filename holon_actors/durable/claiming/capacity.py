"""Counts the slots that the jobs of an engine use, and so how many more jobs it can take."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Sequence

from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.plan import slots_due
from holon_actors.durable.client import suspended_flows
from holon_actors.durable.rows import Head, keys, life_cycle
from holon_actors.storage.store import Range, Row

__all__ = ["Capacity", "SuspendedFlows"]

_SUSPENDED = keys.under(keys.SUSPENDED)

_STOPPING_MAX = 1_000  # jobs whose cleanup runs or waits for a slot


class SuspendedFlows:
    """The suspended flows, which each poll reads. One that this engine suspends counts at once."""

    def __init__(self) -> None:
        self._flows: set[str] = set()
        self._added: set[str] = set()  # since the read of the current poll began

    def __contains__(self, flow: str) -> bool:
        return flow in self._flows

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._flows))

    def holds_back(self, head: Head) -> bool:
        """Return whether a job must neither be claimed nor start."""
        return head.flow in self._flows and not life_cycle.is_in_progress(head)

    def add(self, flow: str) -> None:
        """Note a suspension that has just been stored."""
        self._flows.add(flow)
        self._added.add(flow)

    def next_range(self) -> Range:
        """Return the range that the next poll reads."""
        self._added.clear()
        return _SUSPENDED

    def observe(self, rows: Sequence[Row]) -> bool:
        """Take the rows of `next_range`. Returns whether the flows have changed."""
        if not rows and not self._flows:
            return False
        before, self._flows = self._flows, {*suspended_flows(rows), *self._added}
        return before != self._flows


class Capacity:
    """The free slots of an engine. `on_free` is called when a queued job would find one."""

    def __init__(self, max_concurrency: int, leases: Leases, on_free: Callable[[], None]) -> None:
        self.has_backlog = False  # the queue has jobs for this engine
        self.is_draining = False
        self.jobs_left = math.inf  # that it may still claim, for `--max-tasks`
        self.suspended = SuspendedFlows()
        self._max_concurrency = max_concurrency
        self._leases = leases
        self._on_free = on_free
        self._used = 0
        self._used_by_job: dict[str, int] = {}
        self.load: dict[tuple[int, Hashable], int] = {}  # see `plan.Load`
        self._blocked: set[str] = set()  # jobs whose steps wait for limits of their own
        self._blocked_by_flow: Counter[str] = Counter()
        self._stopping: set[str] = set()  # they count apart, so that other jobs run meanwhile

    @property
    def free_slots(self) -> int:
        """The number of further jobs that would find a free slot. It may be negative."""
        return self._max_concurrency - self._used if self.takes_jobs else 0

    @property
    def takes_jobs(self) -> bool:
        """False during a shutdown, and until a lease that has expired is written again."""
        return not self.is_draining and self._leases.is_held and self.jobs_left > 0

    @property
    def takes_stopping_jobs(self) -> bool:
        """True if the engine loads further jobs to stop them, for which it needs no free slot."""
        return self.takes_jobs and len(self._stopping) < _STOPPING_MAX

    def slots_for_held_jobs(self, priority: int) -> int:
        """Return how many jobs that have waited for a limit the engine takes back. They were
        claimed before those in the queue, so a full engine takes one too.
        """
        if self.free_slots >= 0:
            return max(self.free_slots, 1)
        return slots_due(self.load, priority, "held", self._max_concurrency)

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
            (self._stopping.add if slots else self._stopping.discard)(job.id)
            slots = 0
        freed = self._used_by_job.pop(job.id, 0) - slots
        if freed:
            self._used -= freed
            rank = job.priority, job.queue
            if used := self.load.pop(rank, 0) - freed:
                self.load[rank] = used
        if slots:
            self._used_by_job[job.id] = slots
        was_blocked = job.id in self._blocked
        if is_blocked and not was_blocked:
            self._blocked.add(job.id)
            self._blocked_by_flow[job.flow] += 1
        elif was_blocked and not is_blocked:
            self._blocked.remove(job.id)
            self._blocked_by_flow[job.flow] -= 1
        if self.has_backlog and (freed > 0 or was_blocked > is_blocked) and self.free_slots > 0:
            self._on_free()

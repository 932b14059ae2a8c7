"""Takes back the jobs that wait in the store for a limit of their steps."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from holon_actors.durable.claiming.capacity import Capacity
from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.limits import Limits
from holon_actors.durable.claiming.ready_jobs import Chosen, ReadyJob
from holon_actors.durable.claiming.reservations import Reservation
from holon_actors.durable.claiming.slots import Release
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import Head, unpack
from holon_actors.storage.store import Row

__all__ = ["HeldJobs"]

_RANKS_MAX = 100_000  # that are remembered for one limit


class _Held(NamedTuple):
    """A row of a limit's lane."""

    id: str
    nonce: bytes
    flow: str
    version: bytes
    limit: str
    priority: int
    rank: int | None  # only with a key


class HeldJobs:
    """Chooses among the lanes of limits. Jobs without a key are in the order of their age, and
    those with keys in an order in which their queues take turns.
    """

    def __init__(
        self, registry: Registry, leases: Leases, capacity: Capacity, limits: Limits
    ) -> None:
        self._registry = registry
        self._leases = leases
        self._capacity = capacity
        self._limits = limits
        self._first_ranks: dict[str, int] = {}  # by limit, of the job that is next
        self._last_ranks: dict[str, dict[object, int]] = {}  # by limit and queue

    def rank(self, head: Head, limit: str) -> None:
        """Give a job with a key its position among those that wait for a limit: behind the last one
        of its queue. It keeps that, so that a job with many steps finishes before later ones start.
        """
        if head.key is None or head.held_rank is not None:
            return
        first = self._first_ranks.get(limit, 0)
        ranks = self._last_ranks.setdefault(limit, {})
        if len(ranks) >= _RANKS_MAX:
            ranks.clear()
        head.held_rank = ranks[head.queue] = max(first, ranks.get(head.queue, 0)) + 1

    def choose(
        self, lanes: Mapping[bytes, Sequence[Row]], granted: dict[Reservation, list[Release]]
    ) -> tuple[list[Chosen], Counter[Reservation]]:
        """Return the jobs to claim, and the slots to wait for. It takes slots out of `granted`."""
        chosen: list[Chosen] = []
        wanted: Counter[Reservation] = Counter()
        for lane, rows in lanes.items():
            jobs = [_Held(*unpack(row.value)[:7]) for row in rows]
            first = jobs[0]
            if first.rank is not None:
                self._first_ranks[first.limit] = max(
                    first.rank, self._first_ranks.get(first.limit, 0)
                )
            flow = self._registry.flow_for(first.flow, first.version, self._leases.peers)
            capacity = 0 if flow is None else self._capacity.slots_for_held_jobs(first.priority)
            ready = [
                ReadyJob(job.id, job.nonce, row.key, row.stamp)
                for job, row in zip(jobs, rows, strict=True)
                if job.priority == first.priority
            ]
            limit = self._limits.by_name.get(first.limit)
            if limit is None:  # the engine learns it from a job
                chosen += map(Chosen, ready[: min(capacity, 1)])
                continue
            reservation = Reservation(limit, first.priority, lane)
            slots = granted.get(reservation, [])
            while slots and ready:
                chosen.append(Chosen(ready.pop(0), (limit, slots.pop())))
                capacity -= 1
            # A limit whose slots are often freed would be idle during each claim.
            early = max(min(self._limits.spare_turns(limit) // 2, capacity), 0)
            chosen += map(Chosen, ready[:early])
            wanted[reservation] = min(len(ready) - early, limit.size, capacity - early)
        return chosen, +wanted

"""Lets the jobs of a queue pass their limits in order, before their start.

A job can fall behind at three points. After its claim, it may take longer to load than a later job.
After a grant, it may be woken after a later job that got its slot at the same time. In both cases
the later job waits for it in memory. And it may have gone back to the store to wait for the limit,
from where another engine may have taken it. Then the later job goes there too.

A *queue* is the jobs with the same flow, key and priority. To *claim* a job is to take it into this
engine's memory, and a *grant* gives it a *slot* of a limit. In the store, jobs wait in the limit's
*wait list*. A job is *starting* from its claim until its first step runs, and its *head* is the row
with its state.
"""

import asyncio
from bisect import bisect_left, insort
from collections.abc import Awaitable, Callable, Hashable
from itertools import takewhile
from typing import NamedTuple

from holon_actors.durable.claiming.claimer import Claimer
from holon_actors.durable.claiming.limits import JobLimits
from holon_actors.durable.replay import Limit
from holon_actors.persistence.rows import Head, life_cycle

_REMEMBERED_MAX = 100_000  # Beyond this many queues, their orders are forgotten.
_EARLIER = 16  # One read checks this many earlier jobs.
# A rate is quick if its starts are closer than this. A start that a job gives back is then lost.
QUICK_RATE_S = 0.02
QUICK_GRANTS = 5  # Another limit is quick if its `JobLimits.recent_grants` reach this.

_Entry = tuple[float, str]  # the position of a job in a wait list, and its id


class _Pending(NamedTuple):
    """A job for which later jobs of its queue wait."""

    head: Head
    is_over: asyncio.Event  # Set once the later jobs may continue.


class StartOrder:
    """The jobs of one engine that are on their way to a limit, or have waited for one."""

    def __init__(self, claimer: Claimer, limits: JobLimits) -> None:
        self._claimer = claimer
        self._limits = limits
        # By limit, the rank of the job that passes it next.
        self._first_ranks: dict[str, int] = {}
        # By limit and queue, the last rank that was given out.
        self._last_ranks: dict[Hashable, int] = {}
        # By limit and queue, the sorted jobs that wait for the limit, in memory or in the store.
        self._waiting: dict[Hashable, list[_Entry]] = {}
        # By id and in the order of their claims, the jobs that have not reached a limit yet.
        self._loading: dict[str, _Pending] = {}
        # By limit and queue, the jobs that have a slot, and still check whether they overtake.
        self._granted: dict[Hashable, list[_Pending]] = {}

    @property
    def returning(self) -> int:
        """The number of jobs that are on their way from the store back to a limit."""
        return sum(job.head.held_at is not None for job in self._loading.values())

    def note_claim(self, head: Head) -> None:
        """Note the next job that a poll has claimed. `stop_waiting_for` has to follow."""
        if head.id in self._claimer.owned and life_cycle.is_starting(head):
            self._loading.setdefault(head.id, _Pending(head, asyncio.Event()))

    def stop_waiting_for(self, head: Head) -> None:
        """Note that a claimed job has reached a limit, or is not about to reach one."""
        if head.id in self._loading:
            self._loading.pop(head.id).is_over.set()

    async def arrive(self, head: Head) -> None:
        """Let the jobs of a queue reach their first limits in the order of their claims."""
        while head.id in self._loading:
            previous = self._claimed_before(head)
            if previous is None:
                break
            await previous.is_over.wait()
        self.stop_waiting_for(head)

    def _claimed_before(self, head: Head) -> _Pending | None:
        """Return the nearest job of the same queue that was claimed earlier, and still loads."""
        earlier = takewhile(lambda job: job.head.id != head.id, self._loading.values())
        for job in reversed(list(earlier)):
            if _is_starting_peer(job.head, head):
                return job
        return None

    def is_first(self, head: Head, limit: Limit) -> bool:
        """Return whether a job would overtake no other of its queue if it passed a limit now."""
        queue = limit.name, _queue_of(head)
        if self._waiting.get(queue) or queue in self._granted:
            return False
        return self._claimed_before(head) is None

    def rank(self, head: Head, limit: str) -> None:
        """Give a job with a key its position among those that wait for a limit: behind the last one
        of its queue. It keeps that, so that a job with many steps finishes before later ones start.
        """
        if head.key is None or head.held_rank is not None:
            return
        ranks = self._last_ranks
        if len(ranks) >= _REMEMBERED_MAX:
            ranks.clear()
        last = max(self._first_ranks.get(limit, 0), ranks.get((limit, head.queue), 0))
        head.held_rank = ranks[limit, head.queue] = last + 1

    def note_next(self, limit: str, rank: int | None) -> None:
        """Note the rank of the job that passes a limit next."""
        self._first_ranks[limit] = max(rank or 0, self._first_ranks.get(limit, 0))

    async def pass_limit(
        self, head: Head, limit: Limit, acquire: Callable[[], Awaitable[None]]
    ) -> bool:
        """Acquire a limit for a job that has not started. Returns False if that would overtake an
        earlier job, behind which it has to wait in the store.
        """
        if head.key is None and self._has_no_order(limit):
            await acquire()
            return True
        self.rank(head, limit.name)
        if len(self._waiting) >= _REMEMBERED_MAX:
            self._waiting.clear()
        queue = limit.name, _queue_of(head)
        waiting = self._waiting.setdefault(queue, [])
        entry = _entry_of(head)
        _discard(waiting, entry)
        insort(waiting, entry)
        earlier_count = bisect_left(waiting, entry)
        # A job that has not been in the wait list yet follows its predecessor into the store.
        if head.held_at is None and earlier_count:
            _, previous_id = waiting[earlier_count - 1]
            if previous_id not in self._claimer.owned:
                return False
        await acquire()
        _discard(waiting, entry)
        if await self._would_overtake(waiting, head, limit):
            insort(self._waiting.setdefault(queue, waiting), entry)
            return False
        if not waiting and self._waiting.get(queue) is waiting:
            del self._waiting[queue]
        if head.held_at is None:
            self.note_next(limit.name, head.held_rank)
        return True

    async def _would_overtake(self, waiting: list[_Entry], head: Head, limit: Limit) -> bool:
        """Return whether a job that has got a slot has to give it back. Jobs that have got their
        slots together find that out one after another, in their order.
        """
        queue = limit.name, _queue_of(head)
        granted = self._granted.setdefault(queue, [])
        pending = _Pending(head, asyncio.Event())
        granted.append(pending)
        try:
            # Earlier jobs may have got their slots too, and not have been woken yet.
            if bisect_left(waiting, _entry_of(head)):
                await self._limits.wait_for_granted(limit)
            while True:
                earlier = [job for job in granted if _entry_of(job.head) < _entry_of(head)]
                if not earlier:
                    break
                nearest = max(earlier, key=lambda job: _entry_of(job.head))
                await nearest.is_over.wait()
            return await self._is_behind(waiting, head, limit) and life_cycle.is_starting(head)
        finally:
            pending.is_over.set()
            granted.remove(pending)
            if not granted:
                del self._granted[queue]

    def _has_no_order(self, limit: Limit) -> bool:
        """Return whether jobs without a key pass a limit in any order.

        That is so for a quick rate, and for a quick limit that several engines fill. To keep the
        order there, each job that goes back to the store would send back all that were claimed
        meanwhile.
        """
        if limit.rate is not None:
            return limit.rate.distance_s < QUICK_RATE_S
        has_peers = len(self._claimer.fleet.rotation.engines) > 1
        is_shared = limit.is_global and has_peers and limit.size > 1
        return is_shared and self._limits.recent_grants(limit) >= QUICK_GRANTS

    async def _is_behind(self, waiting: list[_Entry], head: Head, limit: Limit) -> bool:
        """Return whether an earlier job still waits, and forget those that do not."""
        owned = self._claimer.owned
        position, _ = _entry_of(head)
        while bisect_left(waiting, (position,)):
            earlier = waiting[: min(bisect_left(waiting, (position,)), _EARLIER)]
            heads = [owned[job_id].head for _, job_id in earlier if job_id in owned]
            stored_ids = [job_id for _, job_id in earlier if job_id not in owned]
            if stored_ids:
                stored = [job.head for job in await self._claimer.jobs(stored_ids) if job]
                heads += [job for job in stored if job.held_by == limit.name or job.id in owned]
            unmoved = [other for other in heads if _entry_of(other) in earlier]
            if any(_is_starting_peer(other, head) for other in unmoved):
                return True
            for entry in earlier:
                _discard(waiting, entry)
        return False


def _queue_of(head: Head) -> Hashable:
    return head.flow, head.key, head.priority


def _is_starting_peer(other: Head, head: Head) -> bool:
    """Return whether `other` is in the same queue as `head`, and has still to start."""
    has_version = other.any_version or other.version == head.version
    return _queue_of(other) == _queue_of(head) and has_version and life_cycle.is_starting(other)


def _entry_of(head: Head) -> _Entry:
    position = head.created_at if head.held_rank is None else head.held_rank
    return position, head.id


def _discard(entries: list[_Entry], entry: _Entry) -> None:
    index = bisect_left(entries, entry)
    if entries[index : index + 1] == [entry]:
        del entries[index]

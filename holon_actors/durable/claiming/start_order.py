"""Keeps the jobs of a queue in their order while they wait for a limit, in memory or the store."""

from __future__ import annotations

import asyncio
from bisect import bisect_left, insort
from collections.abc import Awaitable, Callable, Hashable, Iterable

from holon_actors.durable.claiming.claimer import Claimer
from holon_actors.durable.replay import Limit
from holon_actors.durable.rows import Head, life_cycle

__all__ = ["StartOrder"]

_REMEMBERED_MAX = 100_000  # queues
_EARLIER = 16  # jobs in one read
_LOADING_WAITS_S = (0.001,) * 20 + (0.01,) * 20  # for the jobs that were claimed before another
_SAME_GRANT_S = 0.001  # for earlier jobs that have got their slots at the same time
_QUICK_RATE_S = 0.02  # between starts; those that a job gives back at such a rate are lost

_Entry = tuple[float, str]  # the position of a job in a lane, and its id


class StartOrder:
    """The jobs that have waited for a limit on this engine before their start. Another engine may
    have taken one from the store since.
    """

    def __init__(self, claimer: Claimer) -> None:
        self._claimer = claimer
        self._first_ranks: dict[str, int] = {}  # by limit, of the job that is next
        self._last_ranks: dict[Hashable, int] = {}  # by limit and queue
        self._waiting: dict[Hashable, list[_Entry]] = {}  # by limit and queue, sorted
        self._loading: dict[str, Head] = {}  # claimed in this order, and not yet at a limit

    @property
    def returning(self) -> int:
        """The number of jobs that are on their way from the store back to a limit."""
        return sum(head.held_at is not None for head in self._loading.values())

    def note_claims(self, job_ids: Iterable[str]) -> None:
        """Note the jobs that one poll has chosen, in their order."""
        jobs = map(self._claimer.owned.get, (*self._loading, *job_ids))
        self._loading = {j.head.id: j.head for j in jobs if j and life_cycle.is_starting(j.head)}

    async def arrive(self, head: Head) -> None:
        """Let the jobs of a queue reach their first limits in the order of their claims."""
        for delay_s in _LOADING_WAITS_S if head.id in self._loading else ():
            peers = (each for each in self._loading.values() if _is_starting_peer(each, head))
            if next((each for each in peers if each.id in self._claimer.owned), head) is head:
                break
            await asyncio.sleep(delay_s)
        self._loading.pop(head.id, None)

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
        if head.key is None and limit.rate is not None and limit.rate.distance_s < _QUICK_RATE_S:
            await acquire()
            return True
        self.rank(head, limit.name)
        if len(self._waiting) >= _REMEMBERED_MAX:
            self._waiting.clear()
        queue = limit.name, _queue_of(head)
        waiting = self._waiting.setdefault(queue, [])
        own = _entry_of(head)
        _discard(waiting, own)
        insort(waiting, own)
        before = bisect_left(waiting, own)
        if head.held_at is None and before and waiting[before - 1][1] not in self._claimer.owned:
            return False
        await acquire()
        _discard(waiting, own)
        if limit.size > 1 and (before if limit.rate else bisect_left(waiting, own)):
            await asyncio.sleep(_SAME_GRANT_S + min(before, limit.size) * 1e-5)  # in their order
        if await self._is_behind(waiting, head, limit) and life_cycle.is_starting(head):
            insort(self._waiting.setdefault(queue, waiting), own)
            return False
        if not waiting and self._waiting.get(queue) is waiting:
            del self._waiting[queue]
        if head.held_at is None:
            self.note_next(limit.name, head.held_rank)
        return True

    async def _is_behind(self, waiting: list[_Entry], head: Head, limit: Limit) -> bool:
        """Return whether an earlier job still waits, and forget those that do not."""
        owned = self._claimer.owned
        while earlier := waiting[: min(bisect_left(waiting, _entry_of(head)[:1]), _EARLIER)]:
            heads = [owned[job_id].head for _, job_id in earlier if job_id in owned]
            if others := [job_id for _, job_id in earlier if job_id not in owned]:
                found = (job.head for job in await self._claimer.jobs(others) if job is not None)
                heads += (each for each in found if each.held_by == limit.name or each.id in owned)
            heads = [each for each in heads if _entry_of(each) in earlier]
            if any(_is_starting_peer(each, head) for each in heads):
                return True
            for entry in earlier:
                _discard(waiting, entry)
        return False


def _queue_of(head: Head) -> Hashable:
    return head.flow, head.key, head.priority


def _is_starting_peer(other: Head, head: Head) -> bool:
    has_version = other.any_version or other.version == head.version
    return _queue_of(other) == _queue_of(head) and has_version and life_cycle.is_starting(other)


def _entry_of(head: Head) -> _Entry:
    return head.created_at if head.held_rank is None else head.held_rank, head.id


def _discard(entries: list[_Entry], entry: _Entry) -> None:
    at = bisect_left(entries, entry)
    if entries[at : at + 1] == [entry]:
        del entries[at]

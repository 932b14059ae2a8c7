"""Keeps the next jobs of a full engine in memory, read but not claimed.

An engine has one *slot* for each step that may run at once. To *claim* a job for a free slot takes
a *poll* of the queues, a read of the job's *head*, which is the row with its state, and a commit.
With few slots and short jobs, the slots would spend most of their time on these round trips. If the
next head is at hand, the commit that finishes a job also claims the next one.

Until then the jobs stay in their queues. So a crash does not concern them, and other engines may
take them. A claim is a compare-and-set on the head, and fails if the job was cancelled, deleted or
claimed after its read.

Only their *order* can be outdated. It is used for 0.1 s after the start of its poll, and no longer
once this engine knows of work that may come first. A free slot then waits for a poll.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Sequence
from contextvars import Context

from holon_actors.durable.claiming.claimer import Claimer
from holon_actors.durable.claiming.plan import SMALL_FLEET
from holon_actors.durable.claiming.queues import ReadyJob, ReadyJobs
from holon_actors.persistence.rows import keys
from holon_actors.storage.store import Row

ORDER_VALID_S = 0.1
_REFRESH_S = 0.07  # The next poll starts this long after the last, so that it finishes in time.
# An engine reads ahead if it has freed `_FREED_MIN` slots within `_RECENT_S`. With fewer, the polls
# for the order would outnumber those that it saves.
_RECENT_S = 0.5
_FREED_MIN = 8
_JOBS_PER_SLOT_IN_FLEET = 6  # In a large fleet, each slot must have been freed this often.
_SUPPLY_S = 0.15  # A poll reads as many jobs as the engine has lately finished in this time.
_SLOTS_MAX = 64  # An engine with more slots claims its jobs in large batches anyway.
_JOBS_MAX = 128
_BYTES_MAX = 1 << 20  # The heads in memory have at most this size, and that of one more head.


class ReadAhead:
    """Gives free slots to the jobs that were read ahead, and calls `poll_soon` if it cannot."""

    def __init__(
        self, claimer: Claimer, ready_jobs: ReadyJobs, slots: int, poll_soon: Callable[[], None]
    ) -> None:
        self.size = 0  # How many jobs the current poll reads ahead.
        # The claims that the read of the current poll may not show, by the ids of their jobs.
        self.recent_claims: dict[str, asyncio.Future[bool]] = {}
        self._claimer = claimer
        self._ready_jobs = ready_jobs
        self._slots = slots
        self._poll_soon = poll_soon
        self._clock = claimer.connection.local_time
        self._freed_at: deque[float] = deque(maxlen=_JOBS_MAX)
        self._order: deque[tuple[int, ReadyJob]] = deque()  # Each job comes with its priority.
        self._heads: dict[ReadyJob, Row] = {}
        self._order_read_at = -math.inf
        self._poll_started_at = -math.inf
        self._free_at_poll = 0  # The slots that were free when the current poll started.
        # The highest priority of the work that has appeared since the order was read, and since the
        # current poll started. It is infinite for work of an unknown priority.
        self._missed_by_order = -math.inf
        self._missed_by_poll = -math.inf
        self._can_refill = False  # True if the queues have more jobs, and no poll reads them yet.
        self._is_fill_due = False
        self._lost = 0

    # --- for polls ---

    @property
    def is_worthwhile(self) -> bool:
        """True while the engine works quickly through a backlog."""
        freed_min = _FREED_MIN
        if len(self._claimer.fleet.rotation.engines) > SMALL_FLEET:
            # A poll then also reads the rows of many other engines, so it must serve more jobs.
            freed_min = min(max(_JOBS_PER_SLOT_IN_FLEET * self._slots, freed_min), _JOBS_MAX)
        if len(self._freed_at) < freed_min or not self._claimer.capacity.has_backlog:
            return False
        return self._clock() - self._freed_at[-freed_min] < _RECENT_S

    @property
    def poll_age_s(self) -> float:
        """The time since the start of the last poll."""
        return self._clock() - self._poll_started_at

    @property
    def refresh_in_s(self) -> float | None:
        """The time until the order has to be read again, or None if there is none."""
        return max(_REFRESH_S - self.poll_age_s, 0.0) if self._order else None

    def start_poll(self, *, is_allowed: bool) -> None:
        """Set `size` for a poll that starts now."""
        now = self._clock()
        if not (is_allowed and self.is_worthwhile):
            self.size = 0
        elif self._missed_by_poll == math.inf:
            # The last order was dropped. If that goes on, a long one would be read in vain.
            self.size = self._slots
        else:
            demand = sum(freed_at > now - _SUPPLY_S for freed_at in self._freed_at)
            self.size = max(demand, 2 * self._slots)
        self._poll_started_at = now
        self._free_at_poll = self._claimer.capacity.free_slots
        self._missed_by_poll = -math.inf
        self._can_refill = False
        self.recent_claims = {
            job_id: claim for job_id, claim in self.recent_claims.items() if not claim.done()
        }

    async def take_order(self, order: Sequence[tuple[int, ReadyJob]], *, has_more: bool) -> None:
        """Make these the next jobs, read their heads, and claim those that find a slot."""
        self._order = deque(pair for pair in order if pair[1].id not in self.recent_claims)
        self._order_read_at = self._poll_started_at
        self._missed_by_order = self._missed_by_poll
        unread = [job for _, job in self._order if job not in self._heads]
        rows = await self._claimer.get([keys.head(job.id) for job in unread])
        self._keep({**self._heads, **dict(zip(unread, rows, strict=True))})
        # The slots that have waited for this poll get its jobs in any case. Otherwise a slow store,
        # or a stream of new work, could keep them idle for ever.
        waiting_slots = min(self._free_at_poll, self._claimer.capacity.free_slots)
        for _ in range(min(waiting_slots, len(self._order))):
            self._claim_first()
        self._fill_slots()
        self._can_refill = has_more

    def _keep(self, heads: dict[ReadyJob, Row | None]) -> None:
        """Keep the first jobs of the order that still exist, up to `_BYTES_MAX`."""
        candidates = self._order
        self.clear()
        size = 0
        for priority, job in candidates:
            head = heads[job]
            if head is not None and size < _BYTES_MAX:
                self._order.append((priority, job))
                self._heads[job] = head
                size += len(head.value)

    def clear(self) -> None:
        """Forget the jobs that were read ahead."""
        self._order = deque()
        self._heads = {}

    def take_lost(self) -> int:
        """Return how many jobs were gone at their claim, since the last call."""
        lost = self._lost
        self._lost = 0
        return lost

    # --- between polls ---

    def note_new_work(self, priority: float = math.inf) -> None:
        """Claim no job of a lower priority until a poll has seen work that has just been stored."""
        self._missed_by_order = max(self._missed_by_order, priority)
        self._missed_by_poll = max(self._missed_by_poll, priority)

    def note_free_slot(self, context: Context) -> None:
        """Find a job for a slot that has become free."""
        connection = self._claimer.connection
        # The clock of a `TestEngine` stands still, so an order would never expire there.
        if self._slots <= _SLOTS_MAX and connection.has_other_engines:
            self._freed_at.append(self._clock())
        if not self._order:
            self._poll_soon()
        elif not self._is_fill_due:
            # The callback runs after the last job's write is queued, and before its commit starts.
            self._is_fill_due = True
            connection.loop.call_soon(self._fill_slots, context=context)

    def _fill_slots(self) -> None:
        self._is_fill_due = False
        capacity = self._claimer.capacity
        while capacity.free_slots > 0:
            if not self._is_first_next():
                self._poll_soon()
                return
            _, job = self._order[0]
            if job not in self._heads:
                return  # `take_order` is reading the head, and fills the slots afterwards.
            self._claim_first()
        if self._can_refill and len(self._order) <= self.size // 3:
            self._poll_soon()

    def _is_first_next(self) -> bool:
        """Return whether the first job of the order may have a slot without another poll."""
        if not self._order or self._claimer.capacity.has_blocked_jobs:
            return False
        priority, _ = self._order[0]
        is_valid = self._clock() - self._order_read_at <= ORDER_VALID_S
        return is_valid and priority >= self._missed_by_order

    def _claim_first(self) -> None:
        _, job = self._order.popleft()
        claim = self._ready_jobs.claim_read(job, self._heads.pop(job))
        if claim is None:
            self._lost += 1
        else:
            self.recent_claims[job.id] = claim
            claim.add_done_callback(self._note_outcome)

    def _note_outcome(self, claim: asyncio.Future[bool]) -> None:
        if claim.cancelled() or claim.exception() or not claim.result():
            # What has changed this job, such as another engine, has probably changed the next ones.
            self._lost += 1
            self.note_new_work()
            self._poll_soon()

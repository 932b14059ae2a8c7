"""Finds the work of an engine: polls the store, and claims the jobs that come next.

A *poll* is one read of many ranges. `Poller` collects the ranges from all parts of claiming, and
hands each part its rows: leases, orphans, due timers, jobs to stop, and last the queues. Any other
periodic work can add its ranges as a `Watcher`. An idle engine that gets notifications polls less
often. Polls remain the guarantee, so a lost notification costs at most that interval.

`NextJobs` handles the queues. It turns their rows into *offers*, has `plan` share the free slots
among them, and claims the chosen jobs. Offers come from three places (see `queues`):

- The queue of each flow has the jobs that are ready to run.
- A *ticket* says that the queue of one key can start a job.
- A *wait list* has the jobs that went back to the store to wait for a limit.

While all offers only wait for the next free slot, `read_ahead` gets them instead.

To *claim* a job is to become its owner. An engine has one *slot* for each step that may run at
once, and a *reservation* waits in line for the next free slot. A *lease* is the row that shows that
an engine is alive, and an *orphan* is a job whose owner has no lease. One engine at a time is *on
duty*, and reacts to notifications and timers at once. A *marker* is a row that announces that the
queue of a key may have got a ticket. *Staged calls* are those that applications have inserted in
their own transactions.
"""

import math
import zlib
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import chain, groupby, islice, zip_longest
from typing import NamedTuple, Protocol

from holon_actors.durable.claiming.claimer import Claimer
from holon_actors.durable.claiming.first_jobs import FirstJobs, QueueRange, RankedRow
from holon_actors.durable.claiming.fleet_watch import FleetWatch
from holon_actors.durable.claiming.limits import JobLimits, Reservation, Reservations
from holon_actors.durable.claiming.plan import (
    IDLE_POLL_S,
    ClaimRate,
    QueueHead,
    next_spread,
    own_share,
    own_share_first,
    plan_claims,
)
from holon_actors.durable.claiming.queues import (
    Chosen,
    FlowRanges,
    KeyedJobs,
    LimitedJobs,
    ReadyJob,
    ReadyJobs,
    WaitListJobs,
    WaitLists,
)
from holon_actors.durable.claiming.read_ahead import ReadAhead
from holon_actors.durable.claiming.sharing import DEMAND_S
from holon_actors.durable.claiming.slots import Release
from holon_actors.durable.claiming.waking import StoppingJobs, Timers
from holon_actors.durable.replay import Permit
from holon_actors.persistence.connection import POLL_S, Idle, PeriodicTask, StoreConnection
from holon_actors.persistence.rows import Ticket, keys, staged_rows
from holon_actors.storage.store import Range, Row
from holon_actors.util.loops.loop_clock import is_simulated

_CLAIMS = 256  # One poll claims at most this many jobs of a queue.
_ROWS_MAX = 2_048  # One poll reads at most this many rows of a queue.
# Even a full engine reads this many rows of a wait list, to see the keys that are next.
_WAIT_LIST_ROWS_MIN = 16

# The interval of an `_Upkeep` while polls find nothing for it.
_ASLEEP_S = 5.0
# The prefixes of the rows whose keys continue with the time at which they are due.
_TIMED = (keys.TIMERS, keys.TIMED_KEY_MARKERS)
_TIMER_MIN_S = 0.01  # Polls for timers are at least this far apart, so that many timers share one.
# An application's transaction may commit staged calls without a notification. A store that has had
# such calls is therefore polled at the normal rate.
_HAS_STAGED_CALLS = keys.only(staged_rows.IN_USE)
_NO_POLL = "no poll for jobs has finished"

Work = Callable[[], Awaitable[float | Idle]]


class QueueRead(NamedTuple):
    """What one poll reads: the first `limit` jobs of the flows' queues, markers and wait lists."""

    pages: list[QueueRange]
    limit: int
    # The range of the suspended flows. It is None if the poll reads no queue at all.
    suspended: Range | None
    markers: list[Range]  # The ranges of the markers of keys.
    wait_lists: list[Range]
    gaps: list[Range]  # The queues of all other flows: see `FlowRanges`.
    # While jobs are quick, the least number of jobs that a key starts: see `plan_claims`.
    quantum: int | None = None
    # This engine's index, and the number of engines: see `own_share_first`.
    share: tuple[int, int] = (0, 1)

    @property
    def ranges(self) -> list[Range]:
        """All its ranges."""
        if self.suspended is None:
            return []
        queues = [page.range for page in self.pages]
        return [self.suspended, *queues, *self.markers, *self.wait_lists, *self.gaps]


class _Offers(NamedTuple):
    """The jobs that a poll has found."""

    ready: dict[QueueHead, list[ReadyJob]]  # The jobs from the queues of flows.
    tickets: dict[QueueHead, Ticket]  # The queues of keys that can start a job.
    ticket_rows: Mapping[Ticket, Sequence[Row]]  # The stored row of each ticket, if it was read.
    waiting: dict[bytes, list[Row]]  # by wait list


class NextJobs:
    """Passes the next jobs to `claim`: those that find a free slot, or a reserved one."""

    def __init__(
        self,
        claimer: Claimer,
        limits: JobLimits,
        reservations: Reservations,
        wait_list_jobs: WaitListJobs,
        poll_soon: Callable[[], None],
    ) -> None:
        self._claimer = claimer
        self._limits = limits
        self._reservations = reservations
        self._wait_list_jobs = wait_list_jobs
        self._queues = FlowRanges(keys.QUEUE)
        self.limited = LimitedJobs(claimer, limits)
        # True if the last poll has left the jobs of a flow in the store, as others wait for its
        # limit.
        self.has_blocked_flow = False
        self._wait_lists = WaitLists()
        self._keyed_jobs = KeyedJobs(claimer)
        self._ready_jobs = ReadyJobs(claimer, limits, wait_list_jobs.order)
        self._first_jobs = FirstJobs(claimer)
        self.read_ahead = ReadAhead(claimer, self._ready_jobs, limits.of_engine.size, poll_soon)
        self._may_read_ahead = False  # True if that was right for the offers of the last poll.
        self._rate = ClaimRate()
        self._spread = 1.0  # How many rows to read for each free slot: see `next_spread`.
        self._keeps_to_share = False  # True if the last poll has left the shares of others alone.
        # When a job without a key was last chosen. Those jobs take turns with the queues of keys.
        self._served_at = 0.0

    def plan_read(self, *, is_on_duty: bool) -> QueueRead:
        """Return what the next poll reads."""
        self.read_ahead.start_poll(is_allowed=self._may_read_ahead)
        if self._claimer.capacity.is_draining:
            return QueueRead([], 0, None, [], [], [])
        reserved = self._reservations.count(self._limits.of_engine)
        limit = min(max(self._claimer.capacity.free_slots, 1) + 2 * reserved, _CLAIMS)
        limit += self.read_ahead.size
        suspended = self._claimer.capacity.suspended
        names = self._claimer.flow_names()
        self._queues.set_flows(names)
        # Of a suspended flow, only the jobs that have started before may run.
        continuing = {flow: keys.in_progress(flow) for flow in suspended if flow in names}
        flows = self._queues.in_use | continuing

        quantum = None
        now = self._claimer.connection.local_time()
        free = self._claimer.capacity.free_slots
        if self._rate.are_quick(now, free=free, slots=self._limits.of_engine.size):
            quantum = self._keyed_jobs.quantum

        index = 0
        engines = 1
        spread = round(self._spread)
        if spread > 1:
            # Other engines take the same jobs, so read further and prefer this engine's share.
            fleet = self._claimer.fleet
            index, engines = fleet.peers.position_among(fleet.engine_id, names)
            limit = min(limit * min(spread, engines), _ROWS_MAX)
        skipped = len(self._claimer.unreadable.keys) + len(self.read_ahead.recent_claims)
        skipped += len(self._claimer.left_to_namesakes)
        return QueueRead(
            pages=self._first_jobs.plan(flows, limit + skipped),
            limit=limit + skipped,
            suspended=suspended.next_range(),
            markers=self._keyed_jobs.ranges() if is_on_duty else [],
            wait_lists=self._wait_lists.ranges(max(limit, _WAIT_LIST_ROWS_MIN)),
            gaps=self._queues.gaps(),
            quantum=quantum,
            share=(index, engines),
        )

    async def claim_next(
        self, read: QueueRead, rows: Sequence[Sequence[Row]], next_timer: bytes
    ) -> bool:
        """Claim jobs among the rows of a read. Returns whether to poll again at once."""
        self._keyed_jobs.next_timer = next_timer
        self.has_blocked_flow = False
        self._keeps_to_share = False
        capacity = self._claimer.capacity
        offers = _Offers({}, {}, {}, {})
        has_more = is_cut_off = False
        if read.suspended is not None:
            in_gaps = self._queues.take_gaps(rows[-len(read.gaps) :])
            # If a suspension has changed or a gap has overflowed, this poll has read the wrong
            # queues.
            if capacity.suspended.observe(rows[0]) or in_gaps is None:
                capacity.has_backlog = True
                self.read_ahead.clear()
                return True
            own_rows = rows[1 : -len(read.gaps)]
            offers, is_cut_off, has_more = await self._offers_in(read, own_rows, in_gaps)

        is_batched = has_more or read.quantum is not None
        is_worthwhile = self.read_ahead.is_worthwhile and not is_batched
        self._may_read_ahead = is_worthwhile and self._need_only_slots(offers)
        if self._may_read_ahead and self.read_ahead.size:
            await self._read_ahead(offers, is_cut_off=is_cut_off)
            return False
        self.read_ahead.clear()

        granted = self._reservations.take_granted()
        try:
            chosen, is_left = await self._choose(offers, granted, read.quantum)
        finally:
            for reservation, unused_slots in granted.items():
                for slot in unused_slots:
                    self._limits.give_back(Permit(reservation.limit, slot))

        capacity.has_backlog = is_cut_off or is_left
        lost = await self._ready_jobs.claim_all(chosen) + self._keyed_jobs.lost
        # Only a claim in the share of another engine shows whether that one still competes.
        contested = 0 if self._keeps_to_share else len(chosen)
        self._adjust_spread(contested, lost)
        self._rate.note(self._claimer.connection.local_time(), len(chosen))

        may_go_on = capacity.takes_stopping_jobs and capacity.free_slots > 0
        expects_more = bool(chosen) and bool(capacity.has_backlog or offers.waiting)
        is_fruitful = bool(offers.tickets) or expects_more
        return has_more or (may_go_on and is_fruitful)

    def _adjust_spread(self, tried: int, lost: int) -> None:
        engines = len(self._claimer.fleet.holders) or 1
        lost += self.read_ahead.take_lost()
        self._spread = next_spread(self._spread, tried, lost, engines)

    # --- reading ahead ---

    def _need_only_slots(self, offers: _Offers) -> bool:
        """Return whether there are jobs, and each free slot would simply go to the next one."""
        capacity = self._claimer.capacity
        if not offers.ready or offers.tickets or offers.waiting or not capacity.takes_jobs:
            return False
        if self.has_blocked_flow or capacity.has_blocked_jobs or not self._reservations.is_idle:
            return False
        slots = self._limits.of_engine.size
        plan = plan_claims(offers.ready, capacity.load, free=capacity.free_slots, slots=slots)
        return not plan.reservations and all(job.is_plain for job in chain(*offers.ready.values()))

    async def _read_ahead(self, offers: _Offers, *, is_cut_off: bool) -> None:
        order = []
        for head, jobs in offers.ready.items():
            order += [(head.priority, job) for job in jobs]
        count = self.read_ahead.size + max(self._claimer.capacity.free_slots, 0)
        self._served_at = self._claimer.connection.now()
        # The spread does not shrink here, as engines with the same order would collide at once.
        self._adjust_spread(tried=0, lost=0)
        await self.read_ahead.take_order(order[:count], has_more=is_cut_off or len(order) > count)

    # --- choosing ---

    async def _choose(
        self, offers: _Offers, granted: dict[Reservation, list[Release]], quantum: int | None
    ) -> tuple[list[Chosen], bool]:
        """Return the jobs to claim, and whether others may be left in the store.

        The slots that chosen jobs get are removed from `granted`. Reservations are made for further
        ones.
        """
        capacity = self._claimer.capacity
        if not capacity.takes_jobs:
            self._reservations.set_wanted({})
            return [], bool(offers.ready or offers.tickets)

        chosen, to_reserve = self._wait_list_jobs.choose(offers.waiting, granted)
        heads = [*offers.ready, *offers.tickets]
        free = capacity.free_slots - len(chosen)
        plan = plan_claims(
            heads,
            capacity.load,
            free=free,
            slots=self._limits.of_engine.size,
            quantum=quantum,
        )
        reserved_slots = {head: granted.get(self._reservation_for(head), []) for head in heads}
        claim_counts = Counter(
            {head: plan.claims[head] + len(reserved_slots[head]) for head in heads}
        )
        for head, number in plan.reservations.items():
            to_reserve[self._reservation_for(head)] = number - len(reserved_slots[head])
        # The unary plus of a `Counter` drops the entries that are not positive.
        self._reservations.set_wanted(+to_reserve)

        by_ticket = {
            ticket: claim_counts[head]
            for head, ticket in offers.tickets.items()
            if claim_counts[head]
        }
        admitted = await self._keyed_jobs.admit(by_ticket, offers.ticket_rows)

        by_head = []
        ranked = sorted(+claim_counts, key=lambda head: (-head.priority, head.waiting_since))
        for head in ranked:
            if head in offers.ready:
                self._served_at = self._claimer.connection.now()
                jobs = offers.ready[head][: claim_counts[head]]
            else:
                ticket = offers.tickets[head]
                jobs = admitted.get((ticket.flow, ticket.key), [])
            by_head.append([self._with_slot(job, reserved_slots[head]) for job in jobs])
        # The heads take turns, one job at a time.
        for one_of_each in zip_longest(*by_head):
            chosen += filter(None, one_of_each)
        has_unclaimed = any(claim_counts[head] < len(jobs) for head, jobs in offers.ready.items())
        return chosen, has_unclaimed or bool(offers.tickets)

    def _reservation_for(self, head: QueueHead) -> Reservation:
        return Reservation(self._limits.of_engine, head.priority, head.queue)

    def _with_slot(self, job: ReadyJob, slots: list[Release]) -> Chosen:
        """Choose a job. It takes one of the reserved `slots`, or else needs a free slot."""
        if slots:
            return Chosen(job, (self._limits.of_engine, slots.pop()))
        return Chosen(job, needs_free_slot=True)

    # --- reading ---

    async def _offers_in(
        self, read: QueueRead, rows: Sequence[Sequence[Row]], in_gaps: Mapping[str, Sequence[Row]]
    ) -> tuple[_Offers, bool, bool]:
        """Return the jobs that may run here, whether the queues of flows have more, and whether
        there are further markers or wait lists.
        """
        page_count = len(read.pages)
        rows_by_page = dict(zip(read.pages, rows, strict=False))
        paged_flows = {page.flow for page in read.pages}
        for flow, flow_rows in in_gaps.items():
            if flow not in paged_flows:
                # A gap has all rows of a flow, so their page is not full.
                prefix = keys.queue(flow)
                rows_by_page[QueueRange(flow, prefix, prefix, len(flow_rows) + 1)] = flow_rows
        markers = rows[page_count : page_count + len(read.markers)]
        wait_lists, has_more = self._wait_lists.take(
            read.wait_lists, rows[page_count + len(read.markers) :]
        )
        waiting = {}
        stored_tickets: list[Row] = []
        for wait_list, list_rows in wait_lists.items():
            if keys.has_tickets(wait_list):
                stored_tickets += list_rows
            else:
                waiting[wait_list] = list_rows

        limited = self.limited
        left_to_others = {
            key
            for key, list_rows in waiting.items()
            if await limited.is_wait_list_for_others(list_rows)
        }
        self._wait_lists.left_to_others = left_to_others
        waiting = {
            key: list_rows for key, list_rows in waiting.items() if key not in left_to_others
        }
        first_waiting = [list_rows[0] for list_rows in waiting.values()]
        ready, is_cut_off = await self._ready_in(read, rows_by_page, first_waiting)

        ticket_rows = await self._keyed_jobs.next_tickets(
            markers, stored_tickets, is_quick=read.quantum is not None
        )
        capacity = self._claimer.capacity
        tickets = {}
        for ticket in ticket_rows:
            if capacity.is_blocked(ticket.flow) or ticket.flow in capacity.suspended:
                continue
            limits = limited.limits_of(ticket.flow, ticket.version)
            if not await limited.is_for_others(limits, ticket.priority):
                tickets[ticket.flow, ticket.key] = ticket
        offers = _Offers(ready, _index_by_head(tickets.values(), read.share), ticket_rows, waiting)
        return offers, is_cut_off, has_more or self._keyed_jobs.has_more

    async def _ready_in(
        self,
        read: QueueRead,
        rows_by_page: Mapping[QueueRange, Sequence[Row]],
        waiting: Sequence[Row],
    ) -> tuple[dict[QueueHead, list[ReadyJob]], bool]:
        """Return the jobs that need no ticket of a key, and whether the queues have more.
        `waiting` has the first row of each wait list.
        """
        first_pages = []  # Those of the flows whose jobs this engine takes now.
        is_left = False  # True if some jobs are left to other engines, or for later.
        ordered_flows = set()  # Their jobs must be claimed in the order of their queue.
        for page, rows in rows_by_page.items():
            if page.start != page.prefix:
                continue
            if not rows:
                self._queues.note_empty(page.prefix)
                continue
            version_prefix = keys.with_next_text(rows[0].key, page.prefix)
            limits = self.limited.limits_of(page.flow, version_prefix[len(page.prefix) :])
            top_priority = keys.priority_of(rows[0].key[len(version_prefix) :])
            if await self.limited.is_for_others(limits, top_priority):
                is_left = True
            elif self.limited.is_behind(limits, top_priority, waiting):
                is_left = self.has_blocked_flow = True
            elif self._claimer.capacity.is_blocked(page.flow):
                self.has_blocked_flow = True
            else:
                first_pages.append(page)
                if any(map(self.limited.needs_order, limits)):
                    ordered_flows.add(page.flow)

        ranked, cut_off = await self._first_jobs.find(first_pages, rows_by_page, read.limit)
        if self._claimer.left_to_namesakes:
            ranked = self._without_left_jobs(ranked)
        ready = self._group_by_head(read, ranked, cut_off, ordered_flows)
        return ready, is_left or cut_off is not None

    def _without_left_jobs(self, rows: list[RankedRow]) -> list[RankedRow]:
        """Return the rows without those of the jobs that are still left to a namesake. Forget the
        other jobs that were.
        """
        left = self._claimer.left_to_namesakes
        earlier = left.copy()
        left.clear()
        own_rows = []
        for ranked in rows:
            job = ReadyJob.of(ranked.row)
            head = earlier.get(job.id)
            if head is not None and head.nonce == job.nonce and self._claimer.flow_of(head) is None:
                left[job.id] = head
            else:
                own_rows.append(ranked)
        return own_rows

    def _group_by_head(
        self,
        read: QueueRead,
        rows: Iterable[RankedRow],
        cut_off: int | None,
        ordered_flows: set[str],
    ) -> dict[QueueHead, list[ReadyJob]]:
        """Return one head for each priority. The priority `cut_off` may have more jobs."""
        ranked: list[tuple[bytes, ReadyJob]] = []
        in_order: set[ReadyJob] = set()
        for rank, flow, row in rows:
            job = ReadyJob.of(row)
            if self._is_unowned(job):
                ranked.append((rank, job))
            if flow in ordered_flows:
                in_order.add(job)

        ready = {}
        for priority, equals in groupby(ranked, key=lambda pair: keys.priority_of(pair[0])):
            ranks, jobs = zip(*equals, strict=True)
            waiting_since = max(keys.time_of(ranks[0][8:]), self._served_at)
            # If the read was cut off, this priority may have more jobs than were read. It then asks
            # for all free slots, so that a slot which was freed during the read does not go to a
            # lower priority.
            job_count = max(len(jobs), self._claimer.capacity.free_slots * (priority == cut_off))
            shared = own_share_first(jobs, _number_of, *read.share)
            own_jobs = own_share(jobs, _number_of, *read.share)
            if priority == cut_off and 0 < len(own_jobs) < len(jobs):
                # The next poll finds more of this share, while other engines are claiming the rest.
                shared = own_jobs
                self._keeps_to_share = True
            # `own_share_first` has reordered all jobs. Those in `in_order` keep the positions that
            # they have got as a group, but fill these positions in their original order.
            by_age = (job for job in jobs if job in in_order)
            ordered = [next(by_age) if job in in_order else job for job in shared]
            ready[QueueHead(priority, waiting_since, None, job_count)] = ordered
        return ready

    def _is_unowned(self, job: ReadyJob) -> bool:
        """Return whether a queued job is neither in this engine's memory nor known to be
        unreadable.
        """
        if job.id in self.read_ahead.recent_claims:
            return False
        # A job that is both in memory and in the queue may have been taken over.
        if job.id in self._claimer.owned:
            self._claimer.owned[job.id].confirm_ownership()
            return False
        skipped = self._claimer.unreadable.keys
        return not skipped or keys.head(job.id) not in skipped


def _number_of(job: ReadyJob) -> int:
    """Return the random number that decides in whose share a job is."""
    return int.from_bytes(job.nonce[:4])


def _index_by_head(tickets: Iterable[Ticket], share: tuple[int, int]) -> dict[QueueHead, Ticket]:
    """Return the tickets by their heads. Within a priority, the tickets in this engine's share
    get the earliest times, so that they are served first.
    """
    heads = {}
    ranked = sorted(tickets, key=lambda ticket: (ticket.priority, ticket.at))
    for priority, group in groupby(ranked, key=lambda ticket: ticket.priority):
        equals = list(group)
        ordered = own_share_first(equals, lambda ticket: zlib.crc32(ticket.row_key), *share)
        for first, ticket in zip(equals, ordered, strict=True):
            heads[QueueHead(priority, first.at, (ticket.flow, ticket.key), _CLAIMS)] = ticket
    return heads


# --- polling ---


class Watcher(Protocol):
    """A part that shares the read of each poll."""

    timers: Sequence[bytes]  # see `Idle`

    def ranges(self) -> list[Range]:
        """Return what the next poll reads for it."""

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        """Take the rows of those ranges."""


class _Upkeep:
    """Periodic work that has nothing to do while some ranges are empty. The polls of an idle engine
    look at those, which saves a read for each.
    """

    timers: Sequence[bytes] = ()

    def __init__(
        self, name: str, connection: StoreConnection, work: Work, ranges: Callable[[], list[Range]]
    ) -> None:
        self._connection = connection
        self.task = PeriodicTask(name, self._run)
        self._work = work
        self._ranges = ranges
        self._read_at = -math.inf
        self._is_empty = False  # True if the last poll of the ranges has found no row.

    def ranges(self) -> list[Range]:
        return self._ranges() if self._connection.is_listening and self._age_s > 0.5 else []

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        if rows:
            self._read_at = self._connection.local_time()
            if self._is_empty and any(rows):
                self.task.trigger()
            self._is_empty = not any(rows)

    @property
    def _age_s(self) -> float:
        return abs(self._connection.local_time() - self._read_at)

    async def _run(self) -> float | Idle:
        if not self._is_empty or self._age_s >= 1.0:
            return await self._work()
        # A simulation skips the idle polls that would trigger this task, so in a simulation the
        # task keeps running every second.
        return 1.0 if is_simulated(self._connection.loop) else _ASLEEP_S


class Poller:
    """Finds the work of one engine."""

    def __init__(
        self, claimer: Claimer, timers: Timers, next_jobs: NextJobs, stopping_jobs: StoppingJobs
    ) -> None:
        self._connection = claimer.connection
        self._lease = claimer.lease
        self._fleet = claimer.fleet
        self._fleet_watch = FleetWatch(claimer)
        self._timers = timers
        self._next_jobs = next_jobs
        self._stopping_jobs = stopping_jobs
        self.watchers: list[Watcher] = [next_jobs.limited]
        # True if the store gets staged calls, and this is the newest engine, which applies them
        # first.
        self.applies_staged_calls = False

    def upkeep(self, name: str, work: Work, ranges: Callable[[], list[Range]]) -> PeriodicTask:
        """Return periodic work that is skipped while polls find no row in some ranges."""
        upkeep = _Upkeep(name, self._connection, work, ranges)
        self.watchers.append(upkeep)
        return upkeep.task

    async def poll(self) -> float | Idle:
        """Poll once. Returns the seconds until the next poll."""
        self._connection.watch(_NO_POLL)
        written_until = self._lease.written_until
        is_on_duty = self._fleet.rotation.take_duty(self._connection.now())
        queue = self._next_jobs.plan_read(is_on_duty=is_on_duty)
        job_ranges = [
            self._timers.due_range(is_on_duty=is_on_duty),
            self._stopping_jobs.next_range(),
        ]
        queue_ranges = queue.ranges
        lease_ranges = self._fleet_watch.ranges()
        groups = [
            job_ranges,
            queue_ranges,
            lease_ranges,
            self._outlook_ranges(),
            *(watcher.ranges() for watcher in self.watchers),
        ]

        snapshot = await self._connection.read([*chain(*groups)])
        rows_by_range = iter(snapshot.rows)
        job_rows, queued, fleet_rows, outlook, *watched = (
            [*islice(rows_by_range, len(group))] for group in groups
        )
        for watcher, rows in zip(self.watchers, watched, strict=True):
            watcher.note_rows(rows)
        timers, stopping = job_rows
        if self._fleet.reads.is_outdated(lease_ranges, fleet_rows, self._connection.now()):
            return 0.0

        _, _, *orphans = fleet_rows
        has_more = await self._fleet_watch.take_over(fleet_rows, snapshot.now, written_until)
        has_more |= await self._timers.wake_jobs(timers)
        has_more |= await self._stopping_jobs.claim_all(stopping)
        read_ahead = self._next_jobs.read_ahead
        if timers or any(orphans):  # The queues were read before these jobs went back into them.
            read_ahead.note_new_work()
        if not self._timers.is_catching_up:
            has_more |= await self._next_jobs.claim_next(queue, queued, self._timers.handled_until)
        self._connection.note_success(_NO_POLL)
        if has_more or self._timers.is_catching_up:
            return 0.0

        has_work = any((timers, stopping, *orphans, *queued[1:]))
        delay_s = self._delay_s(outlook, has_work)
        refresh_in_s = read_ahead.refresh_in_s
        if refresh_in_s is not None:
            return min(delay_s, refresh_in_s)
        # This poll has not looked at everything, so the engine does not count as idle.
        if not is_on_duty:
            return min(delay_s, self._fleet.rotation.wait_s(self._connection.now()))
        return self._idle(delay_s)

    def _idle(self, delay_s: float) -> Idle:
        """Return the wait after a poll that has left nothing to do."""
        timer_prefixes: list[bytes] = [*_TIMED]
        for watcher in self.watchers:
            timer_prefixes += watcher.timers
        # The demands of other engines expire without a write, so the poll has to look again.
        max_idle_s = DEMAND_S if self._next_jobs.limited.ranges() else math.inf
        # So do the declarations of flows.
        max_idle_s = min(
            max_idle_s, self._fleet_watch.declarations.next_end - self._connection.now()
        )
        return Idle(delay_s, max_idle_s, timers=timer_prefixes, watches_leases=True)

    def _outlook_ranges(self) -> list[Range]:
        """Return the ranges that tell when the next poll is due."""
        if not self._connection.is_listening:
            return []
        return [_HAS_STAGED_CALLS, *(keys.under(prefix, 1) for prefix in _TIMED)]

    def _delay_s(self, outlook: Sequence[Sequence[Row]], has_work: bool) -> float:
        """Return the time until the next poll, given the rows of `_outlook_ranges`."""
        if not outlook:
            return POLL_S
        has_staged_calls, *first_timers = outlook
        now = self._connection.now()
        is_newest = not self._fleet.peers.newer_than(self._fleet.engine_id)
        self.applies_staged_calls = is_newest and bool(has_staged_calls)
        delay_s = POLL_S if has_work or has_staged_calls else IDLE_POLL_S
        for row in chain(*first_timers):
            due_s = keys.time_of(row.key[1:]) - now
            timer_s = POLL_S if due_s < 0 else max(due_s + 1e-3, _TIMER_MIN_S)
            delay_s = min(delay_s, timer_s)
        if delay_s < IDLE_POLL_S:
            delay_s = min(delay_s + self._fleet.rotation.wait_s(now + delay_s), IDLE_POLL_S)
        # A long interval must not delay work that only this engine does, or a takeover.
        is_left_to_this = self.applies_staged_calls or self._next_jobs.has_blocked_flow
        limit_s = 0.0 if is_left_to_this else self._fleet.next_expiry - now
        return min(delay_s, max(limit_s, POLL_S))

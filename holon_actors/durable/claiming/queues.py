"""Reads the queues from which an engine takes jobs, and claims those jobs.

A job that may run has a row in one of three places:

- The *queue* of its flow has the jobs that are ready. `FlowRanges` finds the flows that have any.
- The *wait list* of a limit has the jobs that went back to the store to wait for it. `WaitListJobs`
  takes them back when the limit has a slot. `LimitedJobs` leaves them to other engines if enough of
  those wait for the same global limit.
- The *backlog* of a key has the jobs that wait behind that key. If the first can start, the key has
  a *ticket*, its position in the round robin of keys. `KeyedJobs` *admits* jobs, which moves them
  into the queue of their flow: see `rows.key_queues`.

`next_jobs` decides how many jobs to take from each place. `ReadyJobs` then reads the chosen jobs
and claims those that are still ready.

To *claim* a job is to become its owner. A job's *head* is the row with its state, and its *nonce*
tells it from other jobs with the same id. An admitted job has a *place*, which counts for
`key_concurrency`. A *marker* is a row that announces that the queue of a key may have got a ticket.
A *demand* is an engine's announcement that its steps wait for a global limit (see `sharing`).

A *poll* is an engine's periodic read of the store. One engine at a time is *on duty*: it reacts to
notifications and timers at once (`plan.Rotation`).
"""

import asyncio
import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import chain, islice, pairwise
from typing import Any, NamedTuple

from holon_actors.durable.claiming.claimer import Claimer
from holon_actors.durable.claiming.limits import JobLimits, Reservation
from holon_actors.durable.claiming.plan import QUANTUM_MAX, SMALL_FLEET, next_quantum
from holon_actors.durable.claiming.shared_limits import demands_in, demands_key, demands_prefix
from holon_actors.durable.claiming.sharing import Demand, priority_left_to_others
from holon_actors.durable.claiming.slots import Release
from holon_actors.durable.claiming.start_order import QUICK_GRANTS, QUICK_RATE_S, StartOrder
from holon_actors.durable.client import share_sibling_places
from holon_actors.durable.replay import Limit, global_limits_of
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.durations import parse_rate
from holon_actors.persistence.rows import (
    JobRows,
    KeyLimits,
    KeyQueue,
    QueueState,
    Ticket,
    key_marker_for,
    keys,
    life_cycle,
    unpack,
)
from holon_actors.storage.store import Range, Row, Write

_GAP_ROWS = 32  # One poll reads at most this many rows of a gap: see `FlowRanges`.

_MARKERS = 256  # One poll reads at most this many key markers of a range.
_SEARCH_EVERY_S = 30.0  # How often `_free_descendants` may search for the jobs of one queue.
_STATES = 1_000  # One poll checks at most this many queues of keys for changed limits.
_MANY_TICKETS = 20  # This many tickets are enough for a batch of quick jobs.
_ANY_VERSION = keys.version(None, is_any=True)


class FlowRanges:
    """Finds the flows that have rows under a prefix, so that a poll need not read each flow.

    A flow that is *in use* had rows at the last read, and gets a range of its own. All others
    share the gaps between those and the flows of other engines.
    """

    def __init__(self, root: bytes) -> None:
        self._root = root
        self._names: Sequence[str] = ()
        self._names_by_prefix: Mapping[bytes, str] = {}
        self._known: set[bytes] = set()  # The prefixes of the flows that are outside of the gaps.

    def set_flows(self, names: Sequence[str]) -> None:
        """Note the flows of this engine."""
        if names != self._names:
            self._names = names
            self._names_by_prefix = {self._root + keys.text(name): name for name in names}

    @property
    def in_use(self) -> dict[str, bytes]:
        """The flows of this engine that are outside of the gaps, with their prefixes."""
        return {
            self._names_by_prefix[prefix]: prefix
            for prefix in sorted(self._known)
            if prefix in self._names_by_prefix
        }

    def gaps(self) -> list[Range]:
        """Return the ranges of the other flows."""
        in_use = sorted(self._known)
        starts = [self._root, *map(keys.after, in_use)]
        ends = [*in_use, keys.after(self._root)]
        return [Range(start, end, _GAP_ROWS) for start, end in zip(starts, ends, strict=True)]

    def take_gaps(self, rows_by_gap: Sequence[Sequence[Row]]) -> dict[str, list[Row]] | None:
        """Return all rows of this engine's flows in the gaps, or None if there are too many. The
        flows that were seen are in use from now on.
        """
        by_prefix: dict[bytes, list[Row]] = {}
        for row in chain.from_iterable(rows_by_gap):
            by_prefix.setdefault(keys.with_next_text(row.key, self._root), []).append(row)
        self._known.update(by_prefix)
        if any(len(rows) == _GAP_ROWS for rows in rows_by_gap):
            return None
        return {
            self._names_by_prefix[prefix]: rows
            for prefix, rows in by_prefix.items()
            if prefix in self._names_by_prefix
        }

    def note_empty(self, prefix: bytes) -> None:
        """Note that a flow has no rows."""
        self._known.discard(prefix)


class WaitLists:
    """Reads the first rows of each wait list: the tickets of keys, or the jobs behind one limit.

    It finds all lists with one range for each that it knows, and one more. So a long list hides no
    other, and a store without wait lists costs a single range.
    """

    def __init__(self) -> None:
        self._known: list[bytes] = []  # The sorted prefixes of the lists that have had rows.
        # The lists that the last poll has left to other engines. One row of each is enough.
        self.left_to_others: Collection[bytes] = ()

    def ranges(self, limit: int) -> list[Range]:
        """Return what the next poll reads."""
        bounds = [keys.WAIT_LISTS, *map(keys.after, self._known), keys.after(keys.WAIT_LISTS)]
        limits = [1 if prefix in self.left_to_others else limit for prefix in self._known]
        limits.append(limit)
        return [Range(*ends, rows) for ends, rows in zip(pairwise(bounds), limits, strict=True)]

    def take(
        self, ranges: Sequence[Range], rows_by_range: Sequence[Sequence[Row]]
    ) -> tuple[dict[bytes, list[Row]], bool]:
        """Return the rows by the prefix of their list, and whether a new list may hide others."""
        wait_lists: dict[bytes, list[Row]] = {}
        cut_off_ends = set()
        for key_range, rows in zip(ranges, rows_by_range, strict=True):
            for row in rows:
                wait_lists.setdefault(keys.wait_list_of(row.key), []).append(row)
            if len(rows) == key_range.limit:
                last_list = keys.wait_list_of(rows[-1].key)
                if keys.after(last_list) != key_range.end:
                    cut_off_ends.add(key_range.end)
        # A new wait list may have filled the range of a known one, which must not be forgotten.
        hidden = [prefix for prefix in self._known if keys.after(prefix) in cut_off_ends]
        self._known = sorted({*wait_lists, *hidden})
        return wait_lists, bool(cut_off_ends)


class ReadyJob(NamedTuple):
    """A job as a row of the queue or of a wait list names it."""

    id: str
    nonce: bytes
    row_key: bytes
    row_version: int | None  # None if this engine has just written the row
    # The flow and the key of the queue that has admitted the job, until the job is claimed.
    admitted_by: tuple[str, str] | None = None

    @classmethod
    def of(cls, row: Row) -> ReadyJob:
        """Return the job in a row of the queue."""
        job_id, nonce, _, *queue = unpack(row.value)
        if not queue:
            return cls(job_id, nonce, row.key, row.stamp)
        flow, key, *_ = queue
        return cls(job_id, nonce, row.key, row.stamp, (flow, key))

    @property
    def is_plain(self) -> bool:
        """True for a job in the queue of its flow that no queue of a key has admitted."""
        return self.admitted_by is None and self.row_key[:1] == keys.QUEUE

    @property
    def place(self) -> bytes | None:
        """The key of the place that its admission has written."""
        if self.admitted_by is None:
            return None
        return keys.places(*self.admitted_by) + self.nonce


class Chosen(NamedTuple):
    """A job to claim."""

    job: ReadyJob
    slot: tuple[Limit, Release] | None = None  # A slot that is reserved for the job, and its limit.
    needs_free_slot: bool = False


class ReadyJobs:
    """Claims the jobs that rows of the queue or of a wait list name, and removes outdated rows."""

    def __init__(self, claimer: Claimer, limits: JobLimits, order: StartOrder) -> None:
        self._claimer = claimer
        self._limits = limits
        self._order = order

    async def claim_all(self, chosen: Sequence[Chosen]) -> int:
        """Claim jobs, and return how many of them were gone or were taken by another engine.

        It returns only after the commit, or the next poll would find the same jobs again.
        """
        places = [*filter(None, [choice.job.place for choice in chosen])]
        row_keys = [keys.head(choice.job.id) for choice in chosen] + places
        rows = await self._claimer.get(row_keys)
        held_places = {row.key for row in rows[len(chosen) :] if row is not None}
        writes = []
        gone = 0
        for choice, row in zip(chosen, rows, strict=False):
            job = self._claimer.unreadable.job_of(row)
            claimed = None
            if choice.slot is not None:
                self._limits.reserve(choice.job.id, *choice.slot)
            if job is not None and _is_ready(job, choice.job, held_places):
                claimed = self._claim_one(job, choice)
                writes.append(claimed)
            elif job is not None or row is None:
                gone += 1
                writes.append(self._remove(choice.job, job))
            if choice.slot is not None and claimed is None:
                self._limits.free_reserved(choice.job.id)
        # Unlike `gather`, a cancelled poll cancels no claim.
        for write in reversed(writes):
            if write is not None and not write.done():
                await asyncio.wait([write])
        for write in writes:
            if write is not None and not write.cancelled() and not write.exception():
                gone += not write.result()
        return gone

    def claim_read(self, ready: ReadyJob, head: Row) -> asyncio.Future[bool] | None:
        """Start the claim of a job that needs no place, and whose head has been read. Returns None
        if the job is left as it is.
        """
        job = self._claimer.unreadable.job_of(head)
        if job is None or not _is_ready(job, ready, set()):
            return None
        return self._claim_one(job, Chosen(ready, needs_free_slot=True))

    def _claim_one(self, job: JobRows, chosen: Chosen) -> asyncio.Future[bool] | None:
        """Start the claim of a job, and return the future of its write, or None if the job is left
        as it is. A waiting job of a suspended flow is moved to the queue instead.
        """
        capacity = self._claimer.capacity
        if chosen.needs_free_slot and capacity.free_slots <= 0:
            return None
        if capacity.suspended.holds_back(job.head):
            if job.head.held_by is None:
                return None
            # The job's flow is suspended. In the wait list, the job would hide those that may
            # continue.
            self._limits.free_reserved(job.head.id)
            job.enqueue(self._claimer.connection.now())
            return self._claimer.write(job.write(self._claimer.connection.new_row_version()))
        if job.head.stopping and not capacity.takes_stopping_jobs:
            return None
        job.put(chosen.job.row_key, None)
        claimed = self._claimer.claim(job)
        if claimed is not None:
            self._order.note_claim(job.head)
        elif self._claimer.flow_of(job.head) is None:
            self._claimer.left_to_namesakes[job.head.id] = job.head
        return claimed

    def _remove(self, ready: ReadyJob, job: JobRows | None) -> asyncio.Future[bool] | None:
        """Remove an outdated row by which a job was found, if no write of the job would remove it.

        There are two such cases. The queue of a key may have admitted the job after its
        cancellation. Or the row is left from Holon 0.2.0, which changed a job without its other
        rows.
        """
        connection = self._claimer.connection
        if ready.row_version is None or ready.is_plain:
            return None
        version = connection.new_row_version()
        write = Write(ready.row_key, ready.row_version, version, None)
        if ready.admitted_by is not None and ready.place is not None:
            marker = key_marker_for(*ready.admitted_by, version)
            if job is None or job.head.nonce != ready.nonce:
                write = write._replace(puts=[marker], deletes=[ready.place])
            elif job.head.needs_place and job.head.ready_at is None:
                for key, value in ((ready.row_key, None), (ready.place, None), marker):
                    job.put(key, value)
                write = job.write(version)
        return self._claimer.write(write)


def _is_ready(job: JobRows, ready: ReadyJob, held_places: set[bytes]) -> bool:
    """Return whether a job's head agrees with the row by which the job was found."""
    head = job.head
    if head.nonce != ready.nonce:
        return False
    if ready.row_key[:1] == keys.WAIT_LISTS:
        return head.held_by is not None
    if ready.row_key[:1] == keys.IN_PROGRESS and not life_cycle.is_in_progress(head):
        return False
    if head.ready_at is None:
        return False
    return not head.needs_place or ready.place in held_places


class _WaitingJob(NamedTuple):
    """A row of a limit's wait list."""

    id: str
    nonce: bytes
    flow: str
    version: bytes
    limit: str
    priority: int
    rank: int | None  # Only a job with a key has one: see `StartOrder.rank`.
    is_starting: bool = False


class WaitListJobs:
    """Takes back the jobs that wait in the store for a limit of their steps. Those without a key
    are in the order of their age, and those with keys in an order in which their queues take turns.
    """

    def __init__(self, claimer: Claimer, limits: JobLimits) -> None:
        self._claimer = claimer
        self._limits = limits
        self.order = StartOrder(claimer, limits)
        # By wait list, the id of the last job that was claimed before it had a slot.
        self._early: dict[bytes, str] = {}

    def choose(
        self, wait_lists: Mapping[bytes, Sequence[Row]], granted: dict[Reservation, list[Release]]
    ) -> tuple[list[Chosen], Counter[Reservation]]:
        """Return the jobs to claim, and the slots to wait for. It takes slots out of `granted`."""
        chosen: list[Chosen] = []
        to_reserve: Counter[Reservation] = Counter()
        for wait_list, rows in wait_lists.items():
            chosen += self._choose_in(wait_list, rows, granted, to_reserve)
        return chosen, +to_reserve

    def _choose_in(
        self,
        wait_list: bytes,
        rows: Sequence[Row],
        granted: dict[Reservation, list[Release]],
        to_reserve: Counter[Reservation],
    ) -> list[Chosen]:
        """Return the jobs to claim from one wait list, and add its waits to `to_reserve`."""
        jobs = [_WaitingJob(*unpack(row.value)[:8]) for row in rows]
        first = jobs[0]
        self.order.note_next(first.limit, first.rank)
        flow = self._claimer.flow_for(first.flow, first.version)
        capacity = self._claimer.capacity
        room = 0 if flow is None else capacity.slots_for_wait_list(first.priority)
        ready = [
            ReadyJob(job.id, job.nonce, row.key, row.stamp)
            for job, row in zip(jobs, rows, strict=True)
            if job.priority == first.priority
        ]

        if flow is not None and first.is_starting and first.flow in capacity.suspended:
            # `ReadyJobs` moves these jobs back into the queue, and does not claim them.
            pairs = zip(ready, jobs, strict=False)
            return [Chosen(ready_job) for ready_job, job in pairs if job.is_starting]
        limit = self._limits.by_name.get(first.limit)
        if limit is None:  # The engine learns the limit by running one of its jobs.
            return [*map(Chosen, ready[: min(room, 1)])]
        fleet = self._claimer.fleet
        version = None if flow is None else flow.meta.version
        if limit.is_global and fleet.peers.is_better_elsewhere(
            fleet.engine_id, first.flow, version
        ):
            return []

        reservation = Reservation(limit, first.priority, wait_list)
        # No job gets a reserved slot while an earlier one still waits for the limit in memory.
        last_early_job = self._claimer.owned.get(self._early.get(wait_list, ""))
        is_behind = last_early_job is not None and life_cycle.is_starting(last_early_job.head)
        slots = [] if is_behind else granted.get(reservation, [])
        chosen = []
        while slots and ready:
            chosen.append(Chosen(ready.pop(0), (limit, slots.pop())))
            room -= 1

        # Some jobs are claimed early, without a slot. Otherwise a limit whose slots are often freed
        # would be idle during each claim.
        spare = self._limits.spare_grants(limit, share=0.5) - self.order.returning
        early_count = max(min(spare, room), 0)
        chosen += map(Chosen, ready[:early_count])
        if early_count and ready and first.is_starting:
            self._early[wait_list] = ready[:early_count][-1].id
            is_behind = True

        reservations_max = limit.size
        # While claimed jobs still wait for the limit in memory, no job gets a reserved slot, and a
        # reservation only serves to trigger the next poll. It then joins the queue of those jobs,
        # where it is granted once after all of them, and not once after each.
        if is_behind:
            reservations_max = 1
            reservation = reservation._replace(queue=None)
        wanted_count = min(len(ready) - early_count, reservations_max, room - early_count)
        to_reserve[reservation] = max(wanted_count, 1) if early_count and ready else wanted_count
        return chosen


class LimitedJobs:
    """Decides which jobs an engine of a large fleet leaves in the store, as it would only wait for
    their global limits. It is a `Watcher` of the demands that the last poll has needed.
    """

    timers: Sequence[bytes] = ()

    def __init__(self, claimer: Claimer, limits: JobLimits) -> None:
        self._claimer = claimer
        self._limits = limits
        self._needed: dict[Range, None] = {}  # The ranges of demands that the next poll reads.
        self._rows: dict[Range, Sequence[Row]] = {}  # What the last poll has read of them.

    def ranges(self) -> list[Range]:
        """Return what the next poll reads for it."""
        return [*self._needed]

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        """Take the rows of those ranges."""
        self._rows = dict(zip(self._needed, rows, strict=True))
        self._needed = {}

    def limits_of(self, name: str, version: bytes) -> list[Limit]:
        """Return the global limits of a flow, without those of its steps."""
        flow = self._flow_of_large_fleet(name, version)
        return [] if flow is None else [*global_limits_of(flow)]

    def _flow_of_large_fleet(self, name: str, version: bytes) -> Flow[Any, Any] | None:
        """Return the flow for a name and a version. Returns None if only few engines run the same
        jobs as this one, or none has the flow registered.
        """
        fleet = self._claimer.fleet
        if len(fleet.rotation.engines) <= SMALL_FLEET or not fleet.peers.has(name):
            return None
        return self._claimer.flow_for(name, version)

    async def is_for_others(self, limits: Iterable[Limit], priority: int) -> bool:
        """Return whether enough other engines wait for one of the limits of a job."""
        for limit in limits:
            demands = keys.only(demands_key(limit))
            if await self._others_wait(demands, self._waiters(limit), priority):
                return True
        return False

    async def is_wait_list_for_others(self, rows: Sequence[Row]) -> bool:
        """Like `is_for_others`, for the jobs in the wait list of a limit."""
        job = _WaitingJob(*unpack(rows[0].value)[:8])
        flow = self._flow_of_large_fleet(job.flow, job.version)
        if flow is None or job.flow in self._claimer.capacity.suspended:
            return False
        if await self.is_for_others(global_limits_of(flow), job.priority):
            return True
        limit = self._limits.by_name.get(job.limit)
        if limit is not None:
            return limit.is_global and await self.is_for_others([limit], job.priority)
        # Otherwise each engine would claim a job only to learn the limit, and then wait for it.
        return await self._others_wait(keys.under(demands_prefix(job.limit)), 1, job.priority)

    async def _others_wait(self, demands: Range, waiters: int, priority: int) -> bool:
        """Return whether `waiters` other engines wait for the limit whose demands are in a
        range.
        """
        self._needed[demands] = None
        if demands not in self._rows:
            (self._rows[demands],) = (await self._claimer.read([demands])).rows
        fleet = self._claimer.fleet
        now = self._claimer.connection.now()
        equals: list[Demand] = []
        for row in self._rows[demands]:
            equals += (
                demand for demand in demands_in(row, now) if demand.engine in fleet.rotation.engines
            )
        return priority <= priority_left_to_others(fleet.engine_id, waiters, equals)

    def is_behind(self, limits: Iterable[Limit], priority: int, firsts: Iterable[Row]) -> bool:
        """Return whether earlier jobs are coming back from the wait list of a quick limit. A queue
        waits for them, or each of its jobs would have to go through that list too.
        """
        quick = {
            limit.name for limit in limits if self._limits.recent_grants(limit) >= QUICK_GRANTS
        }
        jobs = (_WaitingJob(*unpack(row.value)[:8]) for row in firsts if quick)
        ahead = (job for job in jobs if job.limit in quick and job.priority >= priority)
        return any(self._claimer.flow_for(job.flow, job.version) is not None for job in ahead)

    def needs_order(self, limit: Limit) -> bool:
        """Return whether the jobs behind a limit have to be claimed in their order. That is so if
        few engines fill the limit, which then sends a job that comes too early back to the store.
        """
        is_quick = limit.rate is not None and limit.rate.distance_s < QUICK_RATE_S
        return not is_quick and self._waiters(limit) <= SMALL_FLEET

    def _waiters(self, limit: Limit) -> int:
        """Return how many engines have to wait for a limit in order to use all of it."""
        return 1 if limit.rate else math.ceil(limit.size / self._limits.of_engine.size)


class _Visit(NamedTuple):
    """What to do with one queue."""

    flow: str
    key: str
    limits: KeyLimits
    read_rows: Sequence[Row]  # The queue's markers and its ticket, which the visit deletes.
    jobs: int = 0  # How many jobs to admit.
    version: bytes = b""


class KeyedJobs:
    """Gives the queues of keys their tickets, and admits their jobs. See `rows.key_queues`."""

    def __init__(self, claimer: Claimer) -> None:
        self._claimer = claimer
        self.has_more = False  # the next poll may find further markers or tickets
        # How many queues in the last `admit` were served by another engine meanwhile.
        self.lost = 0
        self.quantum = QUANTUM_MAX  # see `plan_claims`
        # Where the next read of the markers starts: see `_move_starts`.
        self._markers_start = keys.KEY_MARKERS
        self._timed_start = keys.TIMED_KEY_MARKERS  # The same for the markers that have a time.
        self._postponed: list[_Visit] = []  # The `admit` of this poll makes these visits.
        self._unchecked: bytes | None = None  # where `_apply_changed_limits` continues
        self._flows: Sequence[str] = ()  # This engine's flows at the last `_apply_changed_limits`.
        self._engines: set[str] = set()  # The engines that had a lease at that time.
        self.next_timer = keys.TIMERS  # The jobs of all timers before this key have been queued.
        self._searched: set[tuple[str, str]] = set()  # The recent queues of `_free_descendants`.
        self._searched_since = 0.0

    def ranges(self) -> list[Range]:
        """Return the ranges of the markers that the next poll on duty reads."""
        timed = keys.until(keys.TIMED_KEY_MARKERS, self._claimer.connection.now(), _MARKERS)
        ahead = Range(self._markers_start, keys.after(keys.KEY_MARKERS), _MARKERS)
        ranges = [ahead, timed._replace(start=min(self._timed_start, timed.end))]
        passed = Range(keys.KEY_MARKERS, self._markers_start, _MARKERS)
        if passed.start < passed.end:
            ranges.append(passed)
        return ranges

    def _limits_of(self, flow: str, version: bytes) -> KeyLimits | None:
        """Return the limits of a flow, or None if its jobs are for other engines."""
        runnable = self._claimer.flow_for(flow, version)
        if runnable is None:
            return None
        meta = runnable.meta
        rate = None if meta.key_rate is None else parse_rate(meta.key_rate)
        burst = None if meta.global_rate is None else parse_rate(meta.global_rate).starts
        siblings = self._claimer.registry.siblings_of(flow, runnable)
        return KeyLimits(meta.key_concurrency, rate, meta.global_concurrency or burst, siblings)

    async def next_tickets(
        self, markers: Sequence[Sequence[Row]], ticket_rows: Sequence[Row], *, is_quick: bool
    ) -> dict[Ticket, Sequence[Row]]:
        """Act on the rows of `ranges`. Returns the tickets among `ticket_rows` and the new ones,
        each with the row that was read.

        Among quick jobs, the markers share the read and the commit of `admit`, unless one of their
        queues lacks a ticket and would be served in this poll.
        """
        by_queue: dict[tuple[str, str], list[Row]] = {}
        for row in chain.from_iterable(markers):
            flow, key = unpack(row.value)[:2]
            by_queue.setdefault((flow, key), []).append(row)
        self._move_starts(*markers or ((), ()))
        self.has_more |= await self._apply_changed_limits()

        flows = {flow for flow, _ in by_queue}
        limits_by_flow = {flow: self._limits_of(flow, _ANY_VERSION) for flow in flows}
        visits = []
        for (flow, key), rows in by_queue.items():
            limits = limits_by_flow[flow]
            if limits is not None:
                visits.append(_Visit(flow, key, limits, rows))

        tickets: dict[Ticket, Sequence[Row]] = {
            Ticket(*unpack(row.value)[:5]): [row] for row in ticket_rows
        }
        self._postponed = []
        if is_quick and visits and _can_wait(visits, tickets):
            self._postponed = visits
            visits = []
            self.has_more = True

        changed = {(queue.flow, queue.key): queue.ticket for queue in await self._visit(visits)}
        tickets = {
            ticket: rows
            for ticket, rows in tickets.items()
            if (ticket.flow, ticket.key) not in changed
        }
        tickets.update((ticket, ()) for ticket in changed.values() if ticket is not None)
        versions = {(ticket.flow, ticket.version) for ticket in tickets}
        runnable = {(flow, version) for flow, version in versions if self._limits_of(flow, version)}
        return {
            ticket: rows
            for ticket, rows in tickets.items()
            if (ticket.flow, ticket.version) in runnable
        }

    async def _apply_changed_limits(self) -> bool:
        """Visit the next queues that were held back under other limits than this engine has.
        Returns whether to poll again at once.

        All queues are checked when this engine gets a flow, and when another engine has left, which
        may have had the old limits.
        """
        claimer = self._claimer
        flows = claimer.flow_names()
        engines = set(claimer.fleet.holders)
        if flows != self._flows or self._engines - engines:
            self._unchecked = keys.KEY_QUEUES
        self._flows = flows
        self._engines = engines
        if self._unchecked is None:
            return False

        unchecked = Range(self._unchecked, keys.after(keys.KEY_QUEUES), _STATES)
        (rows,) = (await claimer.read([unchecked])).rows
        limits_by_flow = {keys.text(flow): self._limits_of(flow, _ANY_VERSION) for flow in flows}
        # The new limits of each queue to visit, by the range that reads the queue's first job. That
        # job is needed to learn the queue's key: a long key is shortened in the keys of rows, and
        # only a job's head has it in full.
        changed = {}
        for row in rows:
            try:
                state = QueueState.of(row.value)
            except ConfigError:  # an unreadable row must not stop the other queues
                continue
            name = row.key[len(keys.KEY_QUEUES) :]
            limits = limits_by_flow.get(keys.with_next_text(name, b""))
            if limits and state.held_by and state.limits != limits.stored:
                changed[keys.under(keys.BACKLOGS + name, 1)] = limits

        if changed:
            firsts = zip((await claimer.read([*changed])).rows, changed.values(), strict=True)
            by_job = {
                unpack(first_rows[0].value)[0]: limits
                for first_rows, limits in firsts
                if first_rows
            }
            heads = [job.head for job in await claimer.jobs(by_job) if job]
            visits = [_Visit(*head.queue, by_job[head.id], ()) for head in heads if head.queue]
            await self._visit(visits)
        self._unchecked = rows[-1].key + b"\x00" if len(rows) == _STATES else None
        return bool(changed or self._unchecked)

    def _move_starts(
        self, markers: Sequence[Row], timed: Sequence[Row], passed: Sequence[Row] = ()
    ) -> None:
        """Set where the next poll starts to read markers. After a full page, it starts behind the
        last queue that was read, so that a queue with many markers does not delay the others.

        The arguments are the rows of `ranges`. `passed` has the markers before the current start.
        """
        self._markers_start = keys.KEY_MARKERS
        self._timed_start = keys.TIMED_KEY_MARKERS
        self.has_more = _MARKERS in (len(markers), len(timed))
        cut_off = markers if len(markers) == _MARKERS else passed
        if len(cut_off) == _MARKERS:
            flow, key = unpack(cut_off[-1].value)[:2]
            is_own = self._limits_of(flow, _ANY_VERSION) is not None
            # Of a flow that only other engines run, the markers of all keys are skipped.
            skipped_key = key if is_own else None
            self._markers_start = keys.after(keys.key_markers(flow, skipped_key))
            self.has_more |= is_own
        if len(timed) == _MARKERS:
            self._timed_start = timed[-1].key + b"\x00"

    async def admit(
        self, jobs_by_ticket: Mapping[Ticket, int], tickets: Mapping[Ticket, Sequence[Row]]
    ) -> dict[tuple[str, str], list[ReadyJob]]:
        """Admit up to the given number of jobs for each ticket. Returns them by flow and key."""
        visits = {(visit.flow, visit.key): visit for visit in self._postponed}
        for ticket, jobs in jobs_by_ticket.items():
            limits = self._limits_of(ticket.flow, ticket.version)
            if limits is not None:
                name = ticket.flow, ticket.key
                markers = visits[name].read_rows if name in visits else ()
                visits[name] = _Visit(
                    *name, limits, [*markers, *tickets[ticket]], jobs, ticket.version
                )
        served = [queue for queue in await self._visit([*visits.values()]) if queue.admitted]
        self.lost = len(jobs_by_ticket) - len(served)
        if served:
            admissions = [(len(queue.admitted), queue.ticket is not None) for queue in served]
            self.quantum = next_quantum(admissions)
        return {
            (queue.flow, queue.key): [
                ReadyJob(job.id, job.nonce, job.ready_key, None, (queue.flow, queue.key))
                for job in queue.admitted
            ]
            for queue in served
        }

    async def _visit(self, visits: Sequence[_Visit]) -> list[KeyQueue]:
        """Read and change queues. Returns those that no other engine has changed meanwhile."""
        if not visits:
            return []
        connection = self._claimer.connection
        ranges = [
            KeyQueue.ranges(visit.flow, visit.key, visit.jobs, visit.limits) for visit in visits
        ]
        timer = Range(self.next_timer, keys.after(keys.TIMERS), 1)
        snapshot = await self._claimer.read([timer, *chain(*ranges)])
        rows_by_range = iter(snapshot.rows)
        # A timer that is due may belong to a job that comes before those in a backlog. The time in
        # its key is two microseconds late.
        timers = (keys.time_of(row.key[1:]) for row in next(rows_by_range))
        due_before = next((due - 3e-6 for due in timers if due <= snapshot.now), math.inf)
        queues = [
            KeyQueue(
                visit.flow,
                visit.key,
                [*islice(rows_by_range, len(own_ranges))],
                snapshot.now,
                visit.limits.siblings,
            )
            for visit, own_ranges in zip(visits, ranges, strict=True)
        ]

        starting_keys: list[bytes] = []
        for queue in queues:
            starting_keys += chain(*queue.starting)
        # The rows alternate: a starting job's head, and then its row among the ready jobs.
        rows = await self._claimer.get(starting_keys)
        jobs = map(self._claimer.unreadable.job_of, rows[::2])
        heads = {job.head.nonce: job.head for job in jobs if job is not None}
        ready = {row.key for row in rows[1::2] if row is not None}

        applied = []
        for visit, queue in zip(visits, queues, strict=True):
            queue.note_starts(heads, ready, visit.limits.rate)
            queue.admit(visit.jobs, visit.version, visit.limits, due_before)
            writes = queue.writes(visit.read_rows, connection.new_row_version())
            applied.append([self._claimer.write(write) for write in writes])
            self.has_more |= queue.next_sibling is not None  # That sibling gets a marker.
        await asyncio.gather(*chain.from_iterable(applied))
        pairs = zip(visits, queues, strict=True)
        held = [visit for visit, queue in pairs if queue.is_held_by_sibling]
        if held:
            await asyncio.gather(*(self._free_descendants(visit, snapshot.now) for visit in held))
        return [
            queue
            for queue, futures in zip(queues, applied, strict=True)
            if all(future.result() for future in futures)
        ]

    async def _free_descendants(self, visit: _Visit, now: float) -> None:
        """Search for jobs of a queue that wait for the place of their own ancestor."""
        if now - self._searched_since >= _SEARCH_EVERY_S:
            self._searched.clear()
            self._searched_since = now
        queue = visit.flow, visit.key
        if queue not in self._searched:
            self._searched.add(queue)
            with suppress(ConfigError):  # An unreadable row must not stop the other queues.
                await share_sibling_places(self._claimer.connection, *queue, visit.limits.siblings)


def _can_wait(visits: Sequence[_Visit], tickets: Collection[Ticket]) -> bool:
    """Return whether visits may be postponed, as they would hardly add to the tickets at hand."""
    if len(tickets) >= _MANY_TICKETS:
        return True
    return {(visit.flow, visit.key) for visit in visits} <= {
        (ticket.flow, ticket.key) for ticket in tickets
    }

"""The queues from which an engine takes jobs: those of flows, of limits and of keys."""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain, islice, pairwise
from typing import Any, NamedTuple

from holon_actors.durable.claiming.claimer import Claimer
from holon_actors.durable.claiming.limits import JobLimits, Reservation
from holon_actors.durable.claiming.plan import QUICK_TURN, SMALL_FLEET, next_quick_turn
from holon_actors.durable.claiming.shared_limits import demands_in, demands_key, demands_prefix
from holon_actors.durable.claiming.sharing import priority_left_to_others
from holon_actors.durable.claiming.slots import Release
from holon_actors.durable.claiming.start_order import QUICK_GRANTS, QUICK_RATE_S, StartOrder
from holon_actors.durable.replay import Limit, global_limits_of
from holon_actors.durable.rows import (
    JobRows,
    KeyLimits,
    KeyQueue,
    KeyTurn,
    QueueState,
    key_marker_for,
    keys,
    life_cycle,
    unpack,
)
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.durations import parse_rate
from holon_actors.storage.store import Range, Row, Write

_GAP_ROWS = 32

_MARKERS = 256  # in one range
_STATES = 1_000  # of queues, that one poll checks for changed limits
_MANY_TURNS = 20  # enough for a batch of quick jobs
_ANY_VERSION = keys.version(None, is_any=True)


class FlowRanges:
    """Finds the flows that have rows under a prefix, so that a poll need not read each flow.

    A flow that is *in use* had rows at the last read, and gets a range of its own. All others
    share the gaps between those and the flows of other engines.
    """

    def __init__(self, root: bytes) -> None:
        self._root = root
        self._names: Sequence[str] = ()
        self._own: Mapping[bytes, str] = {}  # by prefix
        self._known: set[bytes] = set()  # the prefixes outside of the gaps

    def set_flows(self, names: Sequence[str]) -> None:
        """Note the flows of this engine."""
        if names != self._names:
            self._names = names
            self._own = {self._root + keys.text(name): name for name in names}

    @property
    def in_use(self) -> dict[str, bytes]:
        """The flows of this engine that are outside of the gaps, with their prefixes."""
        return {self._own[prefix]: prefix for prefix in sorted(self._known) if prefix in self._own}

    def gaps(self) -> list[Range]:
        """Return the ranges of the other flows."""
        known = sorted(self._known)
        starts = [self._root, *map(keys.after, known)]
        ends = [*known, keys.after(self._root)]
        return [Range(start, end, _GAP_ROWS) for start, end in zip(starts, ends, strict=True)]

    def take_gaps(self, found: Sequence[Sequence[Row]]) -> dict[str, list[Row]] | None:
        """Return all rows of this engine's flows in the gaps, or None if there are too many. The
        flows that were seen are in use from now on.
        """
        by_prefix: dict[bytes, list[Row]] = {}
        for row in (row for rows in found for row in rows):
            by_prefix.setdefault(keys.with_next_text(row.key, self._root), []).append(row)
        self._known.update(by_prefix)
        if any(len(rows) == _GAP_ROWS for rows in found):
            return None
        return {
            self._own[prefix]: rows for prefix, rows in by_prefix.items() if prefix in self._own
        }

    def note_empty(self, prefix: bytes) -> None:
        """Note that a flow has no rows."""
        self._known.discard(prefix)


class WaitLists:
    """Reads the first rows of each wait list: the turns of keys, or the jobs behind one limit.

    It finds all lists with one range for each that it knows, and one more. So a long list hides no
    other, and a store without wait lists costs a single range.
    """

    def __init__(self) -> None:
        self._known: list[bytes] = []
        self.left_to_others: Collection[bytes] = ()  # by the last poll; one row of each is enough

    def ranges(self, limit: int) -> list[Range]:
        """Return what the next poll reads."""
        bounds = [keys.WAIT_LISTS, *map(keys.after, self._known), keys.after(keys.WAIT_LISTS)]
        limits = [*(1 if each in self.left_to_others else limit for each in self._known), limit]
        return [Range(*ends, rows) for ends, rows in zip(pairwise(bounds), limits, strict=True)]

    def take(
        self, ranges: Sequence[Range], found: Sequence[Sequence[Row]]
    ) -> tuple[dict[bytes, list[Row]], bool]:
        """Return the rows by the prefix of their list, and whether a new list may hide others."""
        wait_lists: dict[bytes, list[Row]] = {}
        hidden = []
        for wanted, rows in zip(ranges, found, strict=True):
            for row in rows:
                wait_lists.setdefault(keys.wait_list_of(row.key), []).append(row)
            if (
                len(rows) == wanted.limit
                and keys.after(keys.wait_list_of(rows[-1].key)) != wanted.end
            ):
                hidden.append(wanted)
        # A known wait list that a new one has hidden is not forgotten.
        kept = [each for each in self._known if any(keys.after(each) == r.end for r in hidden)]
        self._known = sorted({*wait_lists, *kept})
        return wait_lists, bool(hidden)


class ReadyJob(NamedTuple):
    """A job as a row of the queue or of a wait list names it."""

    id: str
    nonce: bytes
    row_key: bytes
    row_version: int | None  # None if this engine has just written the row
    admitted_by: tuple[str, str] | None = None  # the flow and the key, if it has not been claimed

    @classmethod
    def of(cls, row: Row) -> ReadyJob:
        """Return the job in a row of the queue."""
        job_id, nonce, _, *queue = unpack(row.value)
        return cls(job_id, nonce, row.key, row.stamp, (queue[0], queue[1]) if queue else None)

    @property
    def place(self) -> bytes | None:
        """The key of the place that its admission has written."""
        return self.admitted_by and keys.places(*self.admitted_by) + self.nonce


class Chosen(NamedTuple):
    """A job to claim."""

    job: ReadyJob
    slot: tuple[Limit, Release] | None = None  # that is reserved for it
    needs_free_slot: bool = False


class ReadyJobs:
    """Claims the jobs that rows of the queue or of a wait list name, and removes outdated rows."""

    def __init__(self, claimer: Claimer, limits: JobLimits, order: StartOrder) -> None:
        self._claimer = claimer
        self._limits = limits
        self._order = order

    async def claim_all(self, chosen: Sequence[Chosen]) -> int:
        """Claim jobs, and return how many were gone. It returns after the commit, or the next poll
        would find them again.
        """
        places = [place for each in chosen if (place := each.job.place) is not None]
        wanted = [keys.head(each.job.id) for each in chosen] + places
        rows = await self._claimer.get(wanted)
        held_places = {row.key for row in rows[len(chosen) :] if row is not None}
        writes = []
        gone = 0
        for each, row in zip(chosen, rows, strict=False):
            job = self._claimer.unreadable.job_of(row)
            claimed = None
            if each.slot is not None:
                self._limits.reserve(each.job.id, *each.slot)
            if job is not None and _is_ready(job, each.job, held_places):
                claimed = self._claim_one(job, each)
                writes.append(claimed)
            elif job is not None or row is None:
                gone += 1
                writes.append(self._remove(each.job, job))
            if each.slot is not None and claimed is None:
                self._limits.free_reserved(each.job.id)
        # Unlike `gather`, a cancelled poll cancels no claim.
        for write in reversed(writes):
            if write is not None and not write.done():
                await asyncio.wait([write])
        ended = (each for each in writes if each and not each.cancelled() and not each.exception())
        return gone + sum(not each.result() for each in ended)

    def _claim_one(self, job: JobRows, chosen: Chosen) -> asyncio.Future[bool] | None:
        capacity = self._claimer.capacity
        if chosen.needs_free_slot and capacity.free_slots <= 0:
            return None
        if capacity.suspended.holds_back(job.head):
            if job.head.held_by is None:
                return None
            # In the wait list it would hide the jobs that continue.
            self._limits.free_reserved(job.head.id)
            job.enqueue(self._claimer.connection.now())
            return self._claimer.write(job.write(self._claimer.connection.new_row_version()))
        if job.head.stopping and not capacity.takes_stopping_jobs:
            return None
        job.put(chosen.job.row_key, None)
        claimed = self._claimer.claim(job)
        if claimed is not None:
            self._order.note_claim(job.head)
        return claimed

    def _remove(self, ready: ReadyJob, job: JobRows | None) -> asyncio.Future[bool] | None:
        """Remove a row that the job's own writes know nothing of. An admission may follow the
        cancellation of its job, and an engine of 0.2.0 knows only the queue itself.
        """
        connection = self._claimer.connection
        if ready.row_version is None or not (ready.admitted_by or ready.row_key[:1] != keys.QUEUE):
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
    head = job.head
    if head.nonce != ready.nonce:
        return False
    if ready.row_key[:1] == keys.WAIT_LISTS:
        return head.held_by is not None
    if ready.row_key[:1] == keys.IN_PROGRESS and not life_cycle.is_in_progress(head):
        return False
    return head.ready_at is not None and (not head.needs_place or ready.place in held_places)


class _WaitingJob(NamedTuple):
    """A row of a limit's wait list."""

    id: str
    nonce: bytes
    flow: str
    version: bytes
    limit: str
    priority: int
    rank: int | None  # only with a key
    is_starting: bool = False


class WaitListJobs:
    """Takes back the jobs that wait in the store for a limit of their steps. Those without a key
    are in the order of their age, and those with keys in an order in which their queues take turns.
    """

    def __init__(self, claimer: Claimer, limits: JobLimits) -> None:
        self._claimer = claimer
        self._limits = limits
        self.order = StartOrder(claimer, limits)
        self._early: dict[bytes, str] = {}  # by wait list, the last job claimed without a slot

    def choose(
        self, wait_lists: Mapping[bytes, Sequence[Row]], granted: dict[Reservation, list[Release]]
    ) -> tuple[list[Chosen], Counter[Reservation]]:
        """Return the jobs to claim, and the slots to wait for. It takes slots out of `granted`."""
        chosen: list[Chosen] = []
        wanted: Counter[Reservation] = Counter()
        for wait_list, rows in wait_lists.items():
            jobs = [_WaitingJob(*unpack(row.value)[:8]) for row in rows]
            first = jobs[0]
            self.order.note_next(first.limit, first.rank)
            flow = self._claimer.flow_for(first.flow, first.version)
            capacity = (
                0 if flow is None else self._claimer.capacity.slots_for_wait_list(first.priority)
            )
            ready = [
                ReadyJob(job.id, job.nonce, row.key, row.stamp)
                for job, row in zip(jobs, rows, strict=True)
                if job.priority == first.priority
            ]
            if (
                flow is not None
                and first.is_starting
                and first.flow in self._claimer.capacity.suspended
            ):
                chosen += (
                    Chosen(each) for each, job in zip(ready, jobs, strict=False) if job.is_starting
                )
                continue
            limit = self._limits.by_name.get(first.limit)
            if limit is None:  # the engine learns it from a job
                chosen += map(Chosen, ready[: min(capacity, 1)])
                continue
            leases = self._claimer.leases
            version = None if flow is None else flow.meta.version
            if limit.is_global and leases.peers.is_better_elsewhere(
                leases.engine_id, first.flow, version
            ):
                continue
            reservation = Reservation(limit, first.priority, wait_list)
            last = self._claimer.owned.get(self._early.get(wait_list, ""))
            is_behind = last is not None and life_cycle.is_starting(last.head)
            slots = [] if is_behind else granted.get(reservation, [])
            while slots and ready:
                chosen.append(Chosen(ready.pop(0), (limit, slots.pop())))
                capacity -= 1
            # A limit whose slots are often freed would be idle during each claim.
            spare = self._limits.spare_grants(limit, share=0.5) - self.order.returning
            early = max(min(spare, capacity), 0)
            chosen += map(Chosen, ready[:early])
            if early and ready and first.is_starting:
                self._early[wait_list] = ready[:early][-1].id
                is_behind = True
            most = limit.size
            # Behind jobs that wait in memory, a reservation only brings about the next poll. In
            # their queue it does so once for each batch, instead of once for each job.
            if is_behind:
                most, reservation = 1, reservation._replace(queue=None)
            number = min(len(ready) - early, most, capacity - early)
            wanted[reservation] = max(number, 1) if early and ready else number
        return chosen, +wanted


class LimitedJobs:
    """Decides which jobs an engine of a large fleet leaves in the store, as it would only wait for
    their global limits. It is a `Watcher` of the demands that the last poll has needed.
    """

    timers: Sequence[bytes] = ()

    def __init__(self, claimer: Claimer, limits: JobLimits) -> None:
        self._claimer = claimer
        self._limits = limits
        self._needed: dict[Range, None] = {}
        self._rows: dict[Range, Sequence[Row]] = {}

    def ranges(self) -> list[Range]:
        """Return what the next poll reads for it."""
        return [*self._needed]

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        """Take the rows of those ranges."""
        self._rows, self._needed = dict(zip(self._needed, rows, strict=True)), {}

    def limits_of(self, name: str, version: bytes) -> list[Limit]:
        """Return the global limits of a flow, without those of its steps."""
        flow = self._flow_of_large_fleet(name, version)
        return [] if flow is None else [*global_limits_of(flow)]

    def _flow_of_large_fleet(self, name: str, version: bytes) -> Flow[Any, Any] | None:
        leases = self._claimer.leases
        if len(leases.rotation.engines) <= SMALL_FLEET or not leases.peers.has(name):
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
        if (limit := self._limits.by_name.get(job.limit)) is not None:
            return limit.is_global and await self.is_for_others([limit], job.priority)
        # Otherwise each engine would claim a job only to learn the limit, and then wait for it.
        return await self._others_wait(keys.under(demands_prefix(job.limit)), 1, job.priority)

    async def _others_wait(self, demands: Range, waiters: int, priority: int) -> bool:
        self._needed[demands] = None
        if demands not in self._rows:
            (self._rows[demands],) = (await self._claimer.read([demands])).rows
        leases, now = self._claimer.leases, self._claimer.connection.now()
        found = (each for row in self._rows[demands] for each in demands_in(row, now))
        equals = [each for each in found if each.engine in leases.rotation.engines]
        return priority <= priority_left_to_others(leases.engine_id, waiters, equals)

    def is_behind(self, limits: Iterable[Limit], priority: int, firsts: Iterable[Row]) -> bool:
        """Return whether earlier jobs are coming back from the wait list of a quick limit. A queue
        waits for them, or each of its jobs would have to go through that list too.
        """
        quick = {each.name for each in limits if self._limits.recent_grants(each) >= QUICK_GRANTS}
        jobs = (_WaitingJob(*unpack(row.value)[:8]) for row in firsts if quick)
        ahead = (job for job in jobs if job.limit in quick and job.priority >= priority)
        return any(self._claimer.flow_for(job.flow, job.version) is not None for job in ahead)

    def needs_order(self, limit: Limit) -> bool:
        """Return whether few engines fill a limit, which sends back a job that is claimed early."""
        is_quick = limit.rate is not None and limit.rate.distance_s < QUICK_RATE_S
        return not is_quick and self._waiters(limit) <= SMALL_FLEET

    def _waiters(self, limit: Limit) -> int:
        return 1 if limit.rate else math.ceil(limit.size / self._limits.of_engine.size)


class _Visit(NamedTuple):
    """What to do with one queue."""

    flow: str
    key: str
    limits: KeyLimits
    seen: Sequence[Row]  # its markers, or its turn
    jobs: int = 0  # to admit
    version: bytes = b""


class KeyedJobs:
    """Gives the queues of keys their turns, and admits their jobs. See `rows.key_queues`."""

    def __init__(self, claimer: Claimer) -> None:
        self._claimer = claimer
        self.has_more = False  # the next poll may find further markers or turns
        self.lost = 0  # queues in the last `admit` that another engine has served meanwhile
        self.quick_turn = QUICK_TURN  # see `plan_claims`
        # Behind the markers that were read last.
        self._starts = [keys.KEY_MARKERS, keys.TIMED_KEY_MARKERS]
        self._postponed: list[_Visit] = []  # to the `admit` of this poll
        self._unchecked: bytes | None = None  # where `_apply_changed_limits` continues
        self._flows: Sequence[str] = ()
        self._engines: set[str] = set()
        self.next_timer = keys.TIMERS  # see `Timers.handled_until`

    def ranges(self) -> list[Range]:
        """Return the ranges of the markers that the next poll on duty reads."""
        timed = keys.until(keys.TIMED_KEY_MARKERS, self._claimer.connection.now(), _MARKERS)
        passed = Range(keys.KEY_MARKERS, self._starts[0], _MARKERS)
        return [
            Range(self._starts[0], keys.after(keys.KEY_MARKERS), _MARKERS),
            timed._replace(start=min(self._starts[1], timed.end)),
            *([passed] if passed.start < passed.end else []),
        ]

    def _limits_of(self, flow: str, version: bytes) -> KeyLimits | None:
        """Return the limits of a flow, or None if its jobs are for other engines."""
        found = self._claimer.flow_for(flow, version)
        if found is None:
            return None
        meta = found.meta
        rate = None if meta.key_rate is None else parse_rate(meta.key_rate)
        burst = None if meta.global_rate is None else parse_rate(meta.global_rate).starts
        return KeyLimits(meta.key_concurrency, rate, meta.global_concurrency or burst)

    async def next_turns(
        self, markers: Sequence[Sequence[Row]], turn_rows: Sequence[Row], *, is_quick: bool
    ) -> dict[KeyTurn, Sequence[Row]]:
        """Act on the rows of `ranges`. Returns the turns among `turn_rows` and the new ones, each
        with the row that was read.

        Among quick jobs, the markers share the read and the commit of `admit`, unless one of their
        queues lacks a turn and would be served in this poll.
        """
        by_queue: dict[tuple[str, str], list[Row]] = {}
        for row in (row for rows in markers for row in rows):
            flow, key = unpack(row.value)[:2]
            by_queue.setdefault((flow, key), []).append(row)
        self._move_starts(*markers or ((), ()))
        self.has_more |= await self._apply_changed_limits()
        flows = {flow for flow, _ in by_queue}
        limits_by_flow = {flow: self._limits_of(flow, _ANY_VERSION) for flow in flows}
        visits = [
            _Visit(flow, key, limits, rows)
            for (flow, key), rows in by_queue.items()
            if (limits := limits_by_flow[flow]) is not None
        ]
        turns: dict[KeyTurn, Sequence[Row]] = {
            KeyTurn(*unpack(row.value)[:5]): [row] for row in turn_rows
        }
        self._postponed = []
        if is_quick and visits and _can_wait(visits, turns):
            self._postponed, visits = visits, []
            self.has_more = True
        changed = {(queue.flow, queue.key): queue.turn for queue in await self._visit(visits)}
        turns = {turn: rows for turn, rows in turns.items() if (turn.flow, turn.key) not in changed}
        turns.update((turn, ()) for turn in changed.values() if turn is not None)
        own = {flow for flow in {turn[:2] for turn in turns} if self._limits_of(*flow)}
        return {turn: rows for turn, rows in turns.items() if turn[:2] in own}

    async def _apply_changed_limits(self) -> bool:
        """Visit the next queues that are held back by other limits than this engine's. All are
        checked when it gets a flow, and when an engine has left, which may have had the old limits.
        Returns whether to poll again at once.
        """
        claimer = self._claimer
        flows, engines = claimer.flow_names(), set(claimer.leases.holders)
        if flows != self._flows or self._engines - engines:
            self._unchecked = keys.KEY_QUEUES
        self._flows, self._engines = flows, engines
        if self._unchecked is None:
            return False
        wanted = Range(self._unchecked, keys.after(keys.KEY_QUEUES), _STATES)
        (rows,) = (await claimer.read([wanted])).rows
        own = {keys.text(flow): self._limits_of(flow, _ANY_VERSION) for flow in flows}
        changed = {}  # by the range of a job, as only that has a long key in full
        for row in rows:
            try:
                state, name = QueueState.of(row.value), row.key[1:]
            except ConfigError:  # an unreadable row must not stop the other queues
                continue
            limits = own.get(keys.with_next_text(name, b""))
            if limits and state.held_by and state.limits != limits.stored:
                changed[keys.under(keys.BACKLOGS + name, 1)] = limits
        if changed:
            firsts = zip((await claimer.read([*changed])).rows, changed.values(), strict=True)
            by_job = {unpack(found[0].value)[0]: limits for found, limits in firsts if found}
            heads = [job.head for job in await claimer.jobs(by_job) if job]
            await self._visit([_Visit(*h.queue, by_job[h.id], ()) for h in heads if h.queue])
        self._unchecked = rows[-1].key + b"\x00" if len(rows) == _STATES else None
        return bool(changed or self._unchecked)

    def _move_starts(
        self, markers: Sequence[Row], timed: Sequence[Row], passed: Sequence[Row] = ()
    ) -> None:
        """Continue behind the last queue that was read, so that its markers delay no other."""
        self._starts = [keys.KEY_MARKERS, keys.TIMED_KEY_MARKERS]
        self.has_more = _MARKERS in (len(markers), len(timed))
        if cut_off := next((rows for rows in (markers, passed) if len(rows) == _MARKERS), None):
            flow, key = unpack(cut_off[-1].value)[:2]
            is_own = self._limits_of(flow, _ANY_VERSION) is not None
            self._starts[0] = keys.after(keys.key_markers(flow, key if is_own else None))
            self.has_more |= is_own
        if len(timed) == _MARKERS:
            self._starts[1] = timed[-1].key + b"\x00"

    async def admit(
        self, wanted: Mapping[KeyTurn, int], turns: Mapping[KeyTurn, Sequence[Row]]
    ) -> dict[tuple[str, str], list[ReadyJob]]:
        """Admit up to so many jobs of each queue, and return them by queue."""
        visits = {(each.flow, each.key): each for each in self._postponed}
        for turn, jobs in wanted.items():
            if (limits := self._limits_of(turn.flow, turn.version)) is not None:
                name = turn.flow, turn.key
                markers = visits[name].seen if name in visits else ()
                visits[name] = _Visit(*name, limits, [*markers, *turns[turn]], jobs, turn.version)
        served = [queue for queue in await self._visit([*visits.values()]) if queue.admitted]
        self.lost = len(wanted) - len(served)
        if served:
            last_turns = [(len(queue.admitted), queue.turn is not None) for queue in served]
            self.quick_turn = next_quick_turn(last_turns)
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
        ranges = [KeyQueue.ranges(each.flow, each.key, each.jobs, each.limits) for each in visits]
        timer = Range(self.next_timer, keys.after(keys.TIMERS), 1)
        snapshot = await self._claimer.read([timer, *chain(*ranges)])
        found = iter(snapshot.rows)
        # A due timer may be that of an earlier job. Its key is two microseconds late.
        timers = (keys.time_of(row.key[1:]) for row in next(found))
        due_before = next((at - 3e-6 for at in timers if at <= snapshot.now), math.inf)
        queues = [
            KeyQueue(visit.flow, visit.key, [*islice(found, len(wanted))], snapshot.now)
            for visit, wanted in zip(visits, ranges, strict=True)
        ]
        rows = await self._claimer.get([key for each in queues for key in chain(*each.starting)])
        jobs = map(self._claimer.unreadable.job_of, rows[::2])
        heads = {job.head.nonce: job.head for job in jobs if job is not None}
        ready = {row.key for row in rows[1::2] if row is not None}
        applied = []
        for visit, queue in zip(visits, queues, strict=True):
            queue.note_starts(heads, ready, visit.limits.rate)
            queue.admit(visit.jobs, visit.version, visit.limits, due_before)
            writes = queue.writes(visit.seen, connection.new_row_version())
            applied.append([self._claimer.write(each) for each in writes])
        await asyncio.gather(*(future for futures in applied for future in futures))
        return [
            queue
            for queue, futures in zip(queues, applied, strict=True)
            if all(future.result() for future in futures)
        ]


def _can_wait(visits: Sequence[_Visit], turns: Collection[KeyTurn]) -> bool:
    if len(turns) >= _MANY_TURNS:
        return True
    return {(each.flow, each.key) for each in visits} <= {(turn.flow, turn.key) for turn in turns}

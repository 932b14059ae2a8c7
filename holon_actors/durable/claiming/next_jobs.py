"""Finds the work of an engine: polls the store, and claims the jobs that come next."""

from __future__ import annotations

import math
import zlib
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import chain, groupby, islice, zip_longest
from typing import NamedTuple, Protocol

from holon_actors.durable.claiming.claimer import Claimer
from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.limits import JobLimits, Reservation, Reservations
from holon_actors.durable.claiming.plan import (
    IDLE_POLL_S,
    ClaimRate,
    Source,
    next_spread,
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
from holon_actors.durable.claiming.sharing import DEMAND_S
from holon_actors.durable.claiming.slots import Release
from holon_actors.durable.claiming.waking import StoppingJobs, Takeover, Timers
from holon_actors.durable.connection import POLL_S, Idle, PeriodicTask, StoreConnection
from holon_actors.durable.replay import Permit
from holon_actors.durable.rows import KeyTurn, keys, staged_rows
from holon_actors.storage.store import Range, Row
from holon_actors.util.loops.loop_clock import is_simulated

_CLAIMS = 256  # in one poll
_ROWS_MAX = 2_048  # of one queue in a poll
_WAIT_LIST_ROWS_MIN = 16  # so that a full engine sees the keys whose turn it is

_ASLEEP_S = 5.0
_TIMED = (keys.TIMERS, keys.TIMED_KEY_MARKERS)
_TIMER_MIN_S = 0.01  # between polls for timers, so that many of them share one
# A transaction may commit its calls without a notification.
_HAS_STAGED_CALLS = keys.only(staged_rows.IN_USE)
_NO_POLL = "no poll for jobs has finished"

Work = Callable[[], Awaitable[float | Idle]]


class QueueRead(NamedTuple):
    """What one poll reads: the first `limit` rows of each flow's queue, markers and wait lists."""

    flows: dict[str, bytes]  # with the prefix of each queue
    limit: int
    suspended: Range | None
    markers: list[Range]
    wait_lists: list[Range]
    gaps: list[Range]  # the queues of the other flows
    quick_turn: int | None = None  # see `plan_claims`
    share: tuple[int, int] = (0, 1)  # see `own_share_first`

    @property
    def ranges(self) -> list[Range]:
        """All its ranges."""
        if self.suspended is None:
            return []
        queues = [keys.under(prefix, self.limit) for prefix in self.flows.values()]
        return [self.suspended, *queues, *self.markers, *self.wait_lists, *self.gaps]


class _Offers(NamedTuple):
    """The jobs that a poll has found."""

    ready: dict[Source, list[ReadyJob]]
    turns: dict[Source, KeyTurn]
    turn_rows: Mapping[KeyTurn, Sequence[Row]]
    waiting: dict[bytes, list[Row]]  # by wait list


class NextJobs:
    """Passes the next jobs to `claim`: those that find a free slot, or a reserved one."""

    def __init__(
        self,
        claimer: Claimer,
        limits: JobLimits,
        reservations: Reservations,
        wait_list_jobs: WaitListJobs,
    ) -> None:
        self._claimer = claimer
        self._limits = limits
        self._reservations = reservations
        self._wait_list_jobs = wait_list_jobs
        self._queues = FlowRanges(keys.QUEUE)
        self.limited = LimitedJobs(claimer, limits)
        self.has_blocked_flow = False  # the last poll has left its jobs, see `Capacity.is_blocked`
        self._wait_lists = WaitLists()
        self._keyed_jobs = KeyedJobs(claimer)
        self._ready_jobs = ReadyJobs(claimer, limits, wait_list_jobs.order)
        self._rate = ClaimRate()
        self._spread = 1.0  # see `next_spread`
        self._served_at = 0.0  # the jobs without a key

    def plan_read(self, *, is_on_duty: bool) -> QueueRead:
        """Return what the next poll reads."""
        if self._claimer.capacity.is_draining:
            return QueueRead({}, 0, None, [], [], [])
        reserved = self._reservations.count(self._limits.of_engine)
        limit = min(max(self._claimer.capacity.free_slots, 1) + 2 * reserved, _CLAIMS)
        suspended = self._claimer.capacity.suspended
        names = self._claimer.flow_names()
        self._queues.set_flows(names)
        continuing = {flow: keys.in_progress(flow) for flow in suspended if flow in names}
        flows = self._queues.in_use | continuing
        quick_turn, share = None, (0, 1)
        now, free = self._claimer.connection.local_time(), self._claimer.capacity.free_slots
        if self._rate.are_quick(now, free=free, slots=self._limits.of_engine.size):
            quick_turn = self._keyed_jobs.quick_turn
        if (spread := round(self._spread)) > 1:
            leases = self._claimer.leases
            share = leases.peers.position_among(leases.engine_id, names)
            limit = min(limit * min(spread, share[1]), _ROWS_MAX)
        return QueueRead(
            flows,
            limit + len(self._claimer.unreadable.keys),
            suspended.next_range(),
            self._keyed_jobs.ranges() if is_on_duty else [],
            self._wait_lists.ranges(max(limit, _WAIT_LIST_ROWS_MIN)),
            self._queues.gaps(),
            quick_turn,
            share,
        )

    async def claim_next(
        self, read: QueueRead, rows: Sequence[Sequence[Row]], next_timer: bytes
    ) -> bool:
        """Claim jobs among the rows of a read. Returns whether to poll again at once."""
        self._keyed_jobs.next_timer = next_timer
        self.has_blocked_flow = False
        capacity = self._claimer.capacity
        offers = _Offers({}, {}, {}, {})
        has_more = is_cut_off = False
        if read.suspended is not None:
            others = self._queues.take_gaps(rows[-len(read.gaps) :])
            if capacity.suspended.observe(rows[0]) or others is None:  # the wrong queues were read
                capacity.has_backlog = True
                return True
            own_rows = rows[1 : -len(read.gaps)]
            offers, is_cut_off, has_more = await self._offers_in(read, own_rows, others)
        granted = self._reservations.take_granted()
        try:
            chosen, is_left = await self._choose(offers, granted, read.quick_turn)
        finally:
            for permit in (Permit(each.limit, slot) for each in granted for slot in granted[each]):
                self._limits.give_back(permit)
        capacity.has_backlog = is_cut_off or is_left
        lost = await self._ready_jobs.claim_all(chosen) + self._keyed_jobs.lost
        engines = len(self._claimer.leases.holders) or 1
        self._spread = next_spread(self._spread, len(chosen), lost, engines)
        self._rate.note(self._claimer.connection.local_time(), len(chosen))
        may_go_on = capacity.takes_stopping_jobs and capacity.free_slots > 0
        is_fruitful = bool(offers.turns or (chosen and (capacity.has_backlog or offers.waiting)))
        return has_more or (may_go_on and is_fruitful)

    # --- choosing ---

    async def _choose(
        self, offers: _Offers, granted: dict[Reservation, list[Release]], quick_turn: int | None
    ) -> tuple[list[Chosen], bool]:
        """Return the jobs to claim, and whether others may be left. It takes slots out of
        `granted`, and waits for further ones.
        """
        capacity = self._claimer.capacity
        if not capacity.takes_jobs:
            self._reservations.set_wanted({})
            return [], bool(offers.ready or offers.turns)
        chosen, wanted = self._wait_list_jobs.choose(offers.waiting, granted)
        sources = [*offers.ready, *offers.turns]
        free = capacity.free_slots - len(chosen)
        plan = plan_claims(
            sources,
            capacity.load,
            free=free,
            slots=self._limits.of_engine.size,
            quick_turn=quick_turn,
        )
        slots = {each: granted.get(self._reservation_for(each), []) for each in sources}
        numbers = Counter({each: plan.claims[each] + len(slots[each]) for each in sources})
        for source, number in plan.reservations.items():
            wanted[self._reservation_for(source)] = number - len(slots[source])
        self._reservations.set_wanted(+wanted)
        by_turn = {turn: numbers[each] for each, turn in offers.turns.items() if numbers[each]}
        admitted = await self._keyed_jobs.admit(by_turn, offers.turn_rows)
        by_source = []
        for source in sorted(+numbers, key=lambda each: (-each.priority, each.turn_at)):
            if source in offers.ready:
                self._served_at = self._claimer.connection.now()
                jobs = offers.ready[source][: numbers[source]]
            else:
                turn = offers.turns[source]
                jobs = admitted.get((turn.flow, turn.key), [])
            by_source.append([self._with_slot(job, slots[source]) for job in jobs])
        chosen += (each for round_ in zip_longest(*by_source) for each in round_ if each)
        is_left = any(numbers[each] < len(jobs) for each, jobs in offers.ready.items())
        return chosen, is_left or bool(offers.turns)

    def _reservation_for(self, source: Source) -> Reservation:
        return Reservation(self._limits.of_engine, source.priority, source.queue)

    def _with_slot(self, job: ReadyJob, slots: list[Release]) -> Chosen:
        if slots:
            return Chosen(job, (self._limits.of_engine, slots.pop()))
        return Chosen(job, needs_free_slot=True)

    # --- reading ---

    async def _offers_in(
        self, read: QueueRead, rows: Sequence[Sequence[Row]], others: Mapping[str, Sequence[Row]]
    ) -> tuple[_Offers, bool, bool]:
        """Return the jobs that may run here, whether the queues of flows have more, and whether
        there are further markers or wait lists.
        """
        flows = len(read.flows)
        by_flow = {**others, **dict(zip(read.flows, rows, strict=False))}
        markers = rows[flows : flows + len(read.markers)]
        wait_lists, has_more = self._wait_lists.take(
            read.wait_lists, rows[flows + len(read.markers) :]
        )
        waiting = {
            wait_list: found
            for wait_list, found in wait_lists.items()
            if not keys.has_turns(wait_list)
        }
        seen = [
            row
            for wait_list, found in wait_lists.items()
            if wait_list not in waiting
            for row in found
        ]
        limited = self.limited
        left = {key for key, own in waiting.items() if await limited.is_wait_list_for_others(own)}
        self._wait_lists.left_to_others = left
        waiting = {key: own for key, own in waiting.items() if key not in left}
        ready, is_cut_off = await self._ready_in(
            read, by_flow, [each[0] for each in waiting.values()]
        )
        turn_rows = await self._keyed_jobs.next_turns(
            markers, seen, is_quick=read.quick_turn is not None
        )
        turns = {
            (turn.flow, turn.key): turn
            for turn in turn_rows
            if not self._claimer.capacity.is_blocked(turn.flow)
            and turn.flow not in self._claimer.capacity.suspended
            and not await limited.is_for_others(limited.limits_of(*turn[:2]), turn.priority)
        }
        offers = _Offers(ready, _sources_of(turns.values(), read.share), turn_rows, waiting)
        return offers, is_cut_off, has_more or self._keyed_jobs.has_more

    async def _ready_in(
        self, read: QueueRead, by_flow: Mapping[str, Sequence[Row]], waiting: Sequence[Row]
    ) -> tuple[dict[Source, list[ReadyJob]], bool]:
        """Return the jobs that need no turn of a key, and whether the queue has more."""
        ranked: list[tuple[bytes, ReadyJob]] = []
        cut_off = set()  # priorities
        is_left = False  # to other engines, or for later
        in_order: set[ReadyJob] = set()
        for flow, rows in by_flow.items():
            prefix = read.flows.get(flow) or keys.queue(flow)
            if not rows:
                self._queues.note_empty(prefix)
                continue
            of_version = keys.with_next_text(rows[0].key, prefix)
            limits = self.limited.limits_of(flow, of_version[len(prefix) :])
            top = keys.priority_of(rows[0].key[len(of_version) :])
            if await self.limited.is_for_others(limits, top):
                is_left = True
            elif self.limited.is_behind(limits, top, waiting):
                is_left = self.has_blocked_flow = True
            elif self._claimer.capacity.is_blocked(flow):
                self.has_blocked_flow = True
            else:
                found = await self._first_of_each_version(flow, prefix, rows, read.limit)
                ranked += (each for each in found if self._is_unowned(each[1]))
                if any(map(self.limited.needs_order, limits)):
                    in_order.update(job for _, job in found)
                if len(found) >= read.limit:
                    cut_off.add(keys.priority_of(found[-1][0]))
        ranked.sort(key=lambda each: each[0])
        ready = {}
        for priority, equals in groupby(ranked, key=lambda each: keys.priority_of(each[0])):
            ranks, jobs = zip(*equals, strict=True)
            turn_at = max(keys.time_of(ranks[0][8:]), self._served_at)
            # Slots that were freed during the read are for its unread jobs, not for lower ones.
            number = max(len(jobs), self._claimer.capacity.free_slots * (priority in cut_off))
            shared = own_share_first(jobs, lambda job: int.from_bytes(job.nonce[:4]), *read.share)
            kept = (job for job in jobs if job in in_order)
            ordered = [next(kept) if job in in_order else job for job in shared]
            ready[Source(priority, turn_at, None, number)] = ordered
        return ready, is_left or bool(cut_off)

    def _is_unowned(self, job: ReadyJob) -> bool:
        if job.id in self._claimer.owned:  # and in the queue: it may have been taken over
            self._claimer.owned[job.id].confirm_ownership()
            return False
        skipped = self._claimer.unreadable.keys
        return not skipped or keys.head(job.id) not in skipped

    async def _first_of_each_version(
        self, flow: str, prefix: bytes, rows: Sequence[Row], limit: int
    ) -> list[tuple[bytes, ReadyJob]]:
        """Return the first jobs of each version that this engine runs, each with its rank."""
        found = []
        while rows:
            of_version = b""
            for row in rows:
                of_version = keys.with_next_text(row.key, prefix)
                version = of_version[len(prefix) :]
                if self._claimer.flow_for(flow, version) is not None:
                    found.append((row.key[len(of_version) :], ReadyJob.of(row)))
            if len(rows) < limit:
                break
            further = Range(keys.after(of_version), keys.after(prefix), limit)
            (rows,) = (await self._claimer.read([further])).rows
        return found


def _sources_of(turns: Iterable[KeyTurn], share: tuple[int, int]) -> dict[Source, KeyTurn]:
    """Return the source of each turn. In a priority, those of the own share get the first times."""
    sources = {}
    ranked = sorted(turns, key=lambda turn: (turn.priority, turn.at))
    for priority, group in groupby(ranked, key=lambda turn: turn.priority):
        equals = list(group)
        ordered = own_share_first(equals, lambda turn: zlib.crc32(turn.row_key), *share)
        for first, turn in zip(equals, ordered, strict=True):
            sources[Source(priority, first.at, (turn.flow, turn.key), _CLAIMS)] = turn
    return sources


# Polls the store with one read, and passes the rows to the parts of claiming.
#
# An engine that has nothing to do, and gets notifications, polls less often. Polls remain the
# guarantee: a lost notification costs at most that interval.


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
        self, name: str, connection: StoreConnection, work: Work, wanted: Callable[[], list[Range]]
    ) -> None:
        self._connection = connection
        self.task = PeriodicTask(name, self._run)
        self._work = work
        self._wanted = wanted
        self._read_at = -math.inf
        self._is_empty = False

    def ranges(self) -> list[Range]:
        return self._wanted() if self._connection.is_listening and self._age_s > 0.5 else []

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
        # A simulation skips the idle polls that would trigger it.
        return 1.0 if is_simulated(self._connection.loop) else _ASLEEP_S


class Poller:
    """Finds the work of one engine."""

    def __init__(
        self,
        connection: StoreConnection,
        leases: Leases,
        takeover: Takeover,
        timers: Timers,
        next_jobs: NextJobs,
        stopping_jobs: StoppingJobs,
    ) -> None:
        self._connection = connection
        self._leases = leases
        self._takeover = takeover
        self._timers = timers
        self._next_jobs = next_jobs
        self._stopping_jobs = stopping_jobs
        self.watchers: list[Watcher] = [next_jobs.limited]
        self.applies_staged_calls = False  # the store gets some, and no engine is newer

    def upkeep(self, name: str, work: Work, wanted: Callable[[], list[Range]]) -> PeriodicTask:
        """Return periodic work that is skipped while polls find no row in some ranges."""
        upkeep = _Upkeep(name, self._connection, work, wanted)
        self.watchers.append(upkeep)
        return upkeep.task

    async def poll(self) -> float | Idle:
        """Poll once. Returns the seconds until the next poll."""
        self._connection.watch(_NO_POLL)
        written_until = self._leases.written_until
        is_on_duty = self._leases.rotation.take_duty(self._connection.now())
        queue = self._next_jobs.plan_read(is_on_duty=is_on_duty)
        groups = [
            [self._timers.due_range(is_on_duty=is_on_duty), self._stopping_jobs.next_range()],
            queue.ranges,
            lease_ranges := self._leases.ranges(),
            self._outlook_ranges(),
            *(watcher.ranges() for watcher in self.watchers),
        ]
        snapshot = await self._connection.read([*chain(*groups)])
        found = iter(snapshot.rows)
        own, queued, fleet, outlook, *watched = ([*islice(found, len(each))] for each in groups)
        for watcher, rows in zip(self.watchers, watched, strict=True):
            watcher.note_rows(rows)
        timers, stopping = own
        if self._leases.is_outdated(lease_ranges, fleet):
            return 0.0

        has_more, orphans = False, fleet[2:]
        if self._leases.are_read:
            has_more = await self._leases.observe(fleet[1], snapshot.now, written_until)
        if any(orphans):
            self._leases.expect_orphans()
            has_more |= await self._takeover.recover([*chain(*orphans)])
        has_more |= await self._timers.wake_jobs(timers)
        has_more |= await self._stopping_jobs.claim_all(stopping)
        if not self._timers.is_catching_up:
            has_more |= await self._next_jobs.claim_next(queue, queued, self._timers.handled_until)
        self._connection.note_success(_NO_POLL)
        if has_more or self._timers.is_catching_up:
            return 0.0
        has_work = any((timers, stopping, *orphans, *queued[1:]))
        timed = [*_TIMED, *(prefix for watcher in self.watchers for prefix in watcher.timers)]
        delay_s = self._delay_s(outlook, has_work)
        if not is_on_duty:  # it has not looked at everything
            return min(delay_s, self._leases.rotation.wait_s(self._connection.now()))
        max_idle_s = DEMAND_S if self._next_jobs.limited.ranges() else math.inf  # they expire
        return Idle(delay_s, max_idle_s, timers=timed, watches_leases=True)

    def _outlook_ranges(self) -> list[Range]:
        """Return the ranges that tell when the next poll is due."""
        if not self._connection.is_listening:
            return []
        return [_HAS_STAGED_CALLS, *(keys.under(prefix, 1) for prefix in _TIMED)]

    def _delay_s(self, outlook: Sequence[Sequence[Row]], has_work: bool) -> float:
        if not outlook:
            return POLL_S
        has_staged_calls, *firsts = outlook
        now = self._connection.now()
        is_newest = not self._leases.peers.newer_than(self._leases.engine_id)
        self.applies_staged_calls = is_newest and bool(has_staged_calls)
        delay_s = POLL_S if has_work or has_staged_calls else IDLE_POLL_S
        for row in chain(*firsts):
            due_s = keys.time_of(row.key[1:]) - now
            delay_s = min(delay_s, POLL_S if due_s < 0 else max(due_s + 1e-3, _TIMER_MIN_S))
        if delay_s < IDLE_POLL_S:
            delay_s = min(delay_s + self._leases.rotation.wait_s(now + delay_s), IDLE_POLL_S)
        is_left_to_this = self.applies_staged_calls or self._next_jobs.has_blocked_flow
        limit_s = 0.0 if is_left_to_this else self._leases.next_expiry - now
        return min(delay_s, max(limit_s, POLL_S))

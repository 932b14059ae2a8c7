"""Claims the jobs that an engine runs next: reads their sources, and carries out a `Plan`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import groupby, zip_longest
from typing import NamedTuple

from holon_actors.durable.claiming.claimer import Claimer
from holon_actors.durable.claiming.limits import Limits, Reservation, Reservations
from holon_actors.durable.claiming.plan import ClaimRate, Source, own_share_first, plan_claims
from holon_actors.durable.claiming.queues import (
    Chosen,
    FlowRanges,
    HeldJobs,
    KeyedJobs,
    Lanes,
    ReadyJob,
    ReadyJobs,
)
from holon_actors.durable.claiming.slots import Release
from holon_actors.durable.rows import Turn, keys
from holon_actors.storage.store import Range, Row

__all__ = ["NextJobs", "QueueRead"]

_CLAIMS = 256  # in one poll
_SHARES_MAX = 8
_LANE_ROWS_MIN = 16  # so that a full engine sees the keys whose turn it is


class QueueRead(NamedTuple):
    """What one poll reads: the first `limit` rows of each flow's queue, notices and lanes."""

    flows: dict[str, bytes]  # with the prefix of each queue
    limit: int
    suspended: Range | None
    notices: list[Range]
    lanes: list[Range]
    gaps: list[Range]  # the queues of the other flows
    quick_turn: int | None = None  # see `plan_claims`
    share: tuple[int, int] = (0, 1)  # see `own_share_first`

    @property
    def ranges(self) -> list[Range]:
        """All its ranges."""
        if self.suspended is None:
            return []
        queues = [keys.under(prefix, self.limit) for prefix in self.flows.values()]
        return [self.suspended, *queues, *self.notices, *self.lanes, *self.gaps]


class _Offers(NamedTuple):
    """The jobs that a poll has found."""

    ready: dict[Source, list[ReadyJob]]
    turns: dict[Source, Turn]
    turn_rows: Mapping[Turn, Sequence[Row]]
    held: dict[bytes, list[Row]]  # by lane


class NextJobs:
    """Passes the next jobs to `claim`: those that find a free slot, or a reserved one."""

    def __init__(
        self, claimer: Claimer, limits: Limits, reservations: Reservations, held_jobs: HeldJobs
    ) -> None:
        self._claimer = claimer
        self._engine_limit = limits.of_engine
        self._reservations = reservations
        self._held_jobs = held_jobs
        self._queues = FlowRanges(keys.QUEUE)
        self._lanes = Lanes()
        self._keyed_jobs = KeyedJobs(claimer)
        self._ready_jobs = ReadyJobs(claimer, limits, held_jobs.order)
        self._rate = ClaimRate()
        self._served_at = 0.0  # the jobs without a key

    def plan_read(self) -> QueueRead:
        """Return what the next poll reads."""
        if self._claimer.capacity.is_draining:
            return QueueRead({}, 0, None, [], [], [])
        reserved = self._reservations.count(self._engine_limit)
        limit = min(max(self._claimer.capacity.free_slots, 1) + 2 * reserved, _CLAIMS)
        suspended = self._claimer.capacity.suspended
        names = self._claimer.flow_names()
        self._queues.set_flows(names)
        continuing = {flow: keys.in_progress(flow) for flow in suspended if flow in names}
        flows = self._queues.in_use | continuing
        quick_turn, engine, engines = None, 0, 1
        now, free = self._claimer.connection.local_time(), self._claimer.capacity.free_slots
        if self._rate.are_quick(now, free=free, slots=self._engine_limit.size):
            quick_turn = self._keyed_jobs.quick_turn
            engine, engines = self._claimer.leases.peers.position_among(
                self._claimer.leases.engine_id, flows
            )
            engines = min(engines, _SHARES_MAX)
        return QueueRead(
            flows,
            limit * engines + len(self._claimer.unreadable.keys),
            suspended.next_range(),
            self._keyed_jobs.ranges(),
            self._lanes.ranges(max(limit, _LANE_ROWS_MIN)),
            self._queues.gaps(),
            quick_turn,
            (engine % engines, engines),
        )

    async def claim_next(
        self, read: QueueRead, rows: Sequence[Sequence[Row]], next_timer: bytes
    ) -> bool:
        """Claim jobs among the rows of a read. Returns whether to poll again at once."""
        self._keyed_jobs.next_timer = next_timer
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
            for release in (release for slots in granted.values() for release in slots):
                release()
        capacity.has_backlog = is_cut_off or is_left
        await self._ready_jobs.claim_all(chosen)
        self._rate.note(self._claimer.connection.local_time(), len(chosen))
        may_go_on = capacity.takes_stopping_jobs and capacity.free_slots > 0
        is_fruitful = bool(offers.turns or (chosen and (capacity.has_backlog or offers.held)))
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
        chosen, wanted = self._held_jobs.choose(offers.held, granted)
        sources = [*offers.ready, *offers.turns]
        free = capacity.free_slots - len(chosen)
        plan = plan_claims(
            sources, capacity.load, free=free, slots=self._engine_limit.size, quick_turn=quick_turn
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
        return Reservation(self._engine_limit, source.priority, source.queue)

    def _with_slot(self, job: ReadyJob, slots: list[Release]) -> Chosen:
        if slots:
            return Chosen(job, (self._engine_limit, slots.pop()))
        return Chosen(job, needs_free_slot=True)

    # --- reading ---

    async def _offers_in(
        self, read: QueueRead, rows: Sequence[Sequence[Row]], others: Mapping[str, Sequence[Row]]
    ) -> tuple[_Offers, bool, bool]:
        """Return the jobs that may run here, whether the queues of flows have more, and whether
        there are further notices or lanes.
        """
        flows = len(read.flows)
        by_flow = {**others, **dict(zip(read.flows, rows, strict=False))}
        ready, is_cut_off = await self._ready_in(read, by_flow)
        notices = rows[flows : flows + len(read.notices)]
        lanes, has_more = self._lanes.take(read.lanes, rows[flows + len(read.notices) :])
        held = {lane: found for lane, found in lanes.items() if not keys.has_turns(lane)}
        seen = [row for lane, found in lanes.items() if lane not in held for row in found]
        turn_rows = await self._keyed_jobs.next_turns(
            notices, seen, is_quick=read.quick_turn is not None
        )
        turns = {
            (turn.flow, turn.key): turn
            for turn in turn_rows
            if not self._claimer.capacity.is_blocked(turn.flow)
            and turn.flow not in self._claimer.capacity.suspended
        }
        sources = {Source(t.priority, t.at, queue, _CLAIMS): t for queue, t in turns.items()}
        offers = _Offers(ready, sources, turn_rows, held)
        return offers, is_cut_off, has_more or self._keyed_jobs.has_more

    async def _ready_in(
        self, read: QueueRead, by_flow: Mapping[str, Sequence[Row]]
    ) -> tuple[dict[Source, list[ReadyJob]], bool]:
        """Return the jobs that need no turn of a key, and whether the queue has more."""
        ranked: list[tuple[bytes, ReadyJob]] = []
        is_cut_off = False
        for flow, rows in by_flow.items():
            prefix = read.flows.get(flow) or keys.queue(flow)
            if not rows:
                self._queues.note_empty(prefix)
            elif not self._claimer.capacity.is_blocked(flow):
                found = await self._first_of_each_version(flow, prefix, rows, read.limit)
                ranked += (each for each in found if self._is_unowned(each[1]))
                is_cut_off |= len(found) >= read.limit
        ranked.sort(key=lambda each: each[0])
        ready = {}
        for priority, equals in groupby(ranked, key=lambda each: keys.priority_of(each[0])):
            ranks, jobs = zip(*equals, strict=True)
            turn_at = max(keys.time_of(ranks[0][8:]), self._served_at)
            ready[Source(priority, turn_at, None, len(jobs))] = own_share_first(
                jobs, lambda job: job.nonce[0], *read.share
            )
        return ready, is_cut_off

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

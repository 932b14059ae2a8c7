"""Gives the queues of keys their turns, and admits their jobs. See `rows.key_queues`."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from itertools import chain, islice
from typing import NamedTuple

from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.plan import QUICK_TURN, next_quick_turn
from holon_actors.durable.claiming.ready_jobs import ReadyJob
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import KeyLimits, KeyQueue, Turn, keys, unpack
from holon_actors.flows.rates import parse_rate
from holon_actors.storage.store import Range, Row

__all__ = ["KeyedJobs"]

_NOTICES = 256  # in one range
_MANY_TURNS = 20  # enough for a batch of quick jobs
_ANY_VERSION = keys.version(None, is_any=True)


class _Visit(NamedTuple):
    """What to do with one queue."""

    flow: str
    key: str
    limits: KeyLimits
    seen: Sequence[Row]  # its notices, or its turn
    jobs: int = 0  # to admit
    version: bytes = b""


class KeyedJobs:
    """The queues of the flows that this engine runs."""

    def __init__(self, connection: StoreConnection, registry: Registry, leases: Leases) -> None:
        self.has_more = False  # the next poll may find further notices or turns
        self.quick_turn = QUICK_TURN  # see `plan_claims`
        self._connection = connection
        self._registry = registry
        self._leases = leases
        self._starts = [keys.NOTICES, keys.TIMED_NOTICES]  # behind those that were read last
        self._postponed: list[_Visit] = []  # to the `admit` of this poll

    def ranges(self) -> list[Range]:
        """Return the ranges of the notices that the next poll reads."""
        timed = keys.until(keys.TIMED_NOTICES, self._connection.now(), _NOTICES)
        passed = Range(keys.NOTICES, self._starts[0], _NOTICES)
        return [
            Range(self._starts[0], keys.after(keys.NOTICES), _NOTICES),
            timed._replace(start=min(self._starts[1], timed.end)),
            *([passed] if passed.start < passed.end else []),
        ]

    def _limits_of(self, flow: str, version: bytes) -> KeyLimits | None:
        """Return the limits of a flow, or None if its jobs are for other engines."""
        found = self._registry.flow_for(flow, version, self._leases.peers)
        if found is None:
            return None
        rate = found.meta.key_rate
        return KeyLimits(found.meta.key_concurrency, None if rate is None else parse_rate(rate))

    async def next_turns(
        self, notices: Sequence[Sequence[Row]], turn_rows: Sequence[Row], *, is_quick: bool
    ) -> dict[Turn, Sequence[Row]]:
        """Act on the rows of `ranges`. Returns the turns among `turn_rows` and the new ones, each
        with the row that was read.

        Among quick jobs, the notices share the read and the commit of `admit`, unless one of their
        queues lacks a turn and would be served in this poll.
        """
        by_queue: dict[tuple[str, str], list[Row]] = {}
        for row in (row for rows in notices for row in rows):
            flow, key = unpack(row.value)[:2]
            by_queue.setdefault((flow, key), []).append(row)
        self._move_starts(*notices)
        flows = {flow for flow, _ in by_queue}
        limits_by_flow = {flow: self._limits_of(flow, _ANY_VERSION) for flow in flows}
        visits = [
            _Visit(flow, key, limits, rows)
            for (flow, key), rows in by_queue.items()
            if (limits := limits_by_flow[flow]) is not None
        ]
        turns: dict[Turn, Sequence[Row]] = {
            Turn(*unpack(row.value)[:5]): [row] for row in turn_rows
        }
        self._postponed = []
        if is_quick and visits and _can_wait(visits, turns):
            self._postponed, visits = visits, []
            self.has_more = True
        changed = {(queue.flow, queue.key): queue.turn for queue in await self._visit(visits)}
        turns = {turn: rows for turn, rows in turns.items() if (turn.flow, turn.key) not in changed}
        turns.update((turn, ()) for turn in changed.values() if turn is not None)
        own = {lane for lane in {turn[:2] for turn in turns} if self._limits_of(*lane)}
        return {turn: rows for turn, rows in turns.items() if turn[:2] in own}

    def _move_starts(
        self, notices: Sequence[Row], timed: Sequence[Row], passed: Sequence[Row] = ()
    ) -> None:
        """Continue behind the last queue that was read, so that its notices delay no other."""
        self._starts = [keys.NOTICES, keys.TIMED_NOTICES]
        self.has_more = _NOTICES in (len(notices), len(timed))
        if cut_off := next((rows for rows in (notices, passed) if len(rows) == _NOTICES), None):
            flow, key = unpack(cut_off[-1].value)[:2]
            is_own = self._limits_of(flow, _ANY_VERSION) is not None
            self._starts[0] = keys.after(keys.notices(flow, key if is_own else None))
            self.has_more |= is_own
        if len(timed) == _NOTICES:
            self._starts[1] = timed[-1].key + b"\x00"

    async def admit(
        self, wanted: Mapping[Turn, int], turns: Mapping[Turn, Sequence[Row]]
    ) -> dict[tuple[str, str], list[ReadyJob]]:
        """Admit up to so many jobs of each queue, and return them by queue."""
        visits = {(each.flow, each.key): each for each in self._postponed}
        for turn, jobs in wanted.items():
            if (limits := self._limits_of(turn.flow, turn.version)) is not None:
                name = turn.flow, turn.key
                notices = visits[name].seen if name in visits else ()
                visits[name] = _Visit(*name, limits, [*notices, *turns[turn]], jobs, turn.version)
        served = [queue for queue in await self._visit([*visits.values()]) if queue.admitted]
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
        connection = self._connection
        ranges = [KeyQueue.ranges(each.flow, each.key, each.jobs, each.limits) for each in visits]
        snapshot = await connection.read([*chain(*ranges)], retry_config_errors=True)
        found = iter(snapshot.rows)
        queues = []
        applied = []
        for visit, wanted in zip(visits, ranges, strict=True):
            rows = [*islice(found, len(wanted))]
            queue = KeyQueue(visit.flow, visit.key, rows, snapshot.now)
            queue.admit(visit.jobs, visit.version, visit.limits)
            writes = queue.writes(visit.seen, connection.new_row_version())
            queues.append(queue)
            applied.append([connection.write(each, retry_config_errors=True) for each in writes])
        await asyncio.gather(*(future for futures in applied for future in futures))
        return [
            queue
            for queue, futures in zip(queues, applied, strict=True)
            if all(future.result() for future in futures)
        ]


def _can_wait(visits: Sequence[_Visit], turns: Collection[Turn]) -> bool:
    if len(turns) >= _MANY_TURNS:
        return True
    return {(each.flow, each.key) for each in visits} <= {(turn.flow, turn.key) for turn in turns}

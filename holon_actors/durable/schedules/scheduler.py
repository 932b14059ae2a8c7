"""Fires the schedules that an engine declares, and those that clients have stored.

The newest engine that can fire a schedule does, and the others if it is late. One write advances
the schedule's row and stores the jobs, so that one of them succeeds, and a crash loses nothing.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextvars import Context
from dataclasses import astuple, dataclass, field, replace
from functools import partial
from itertools import takewhile
from typing import Any

from holon_actors.durable.claiming import IDLE_POLL_S, Capacity, FlowRanges, Leases
from holon_actors.durable.client import NewJob, SubmitOptions
from holon_actors.durable.codec import encode_input
from holon_actors.durable.connection import POLL_S, Idle, PeriodicTask, StoreConnection
from holon_actors.durable.host import Report
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import (
    SCHEDULING,
    SECOND,
    Head,
    JobInput,
    Peers,
    ScheduleRow,
    Times,
    declared_by,
    job_id_of,
    keys,
    schedule_key,
    schedule_of,
    schedule_rows,
    time_of,
    unpack,
)
from holon_actors.durable.schedules.planning import BATCH, FiringPlan, advanced, after_plan, plan
from holon_actors.durable.schedules.schedule import Schedule
from holon_actors.durable.schedules.schedule_client import NamedFlow, job_at
from holon_actors.durable.schedules.scheduled_jobs import (
    BATCH_BYTES,
    Firing,
    default_input,
    fire,
    holds_up_schedule,
    warn_if_time_replaces_default,
)
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.storage.store import ABSENT, Range, Row, Write

_PAGE = 1_000  # due schedules of one flow in one round
_WOKEN_MAX = 10_000  # names; other schedules find out at their next check
_STALL = 5 * SECOND  # between two batches, beyond which the engine has not kept working
_SKIPPED_S = 60.0  # after which an engine looks again at schedules that it could not read
_ASLEEP = Idle(3_600.0)  # the poll triggers the task
_ANY_VERSION = keys.version(None, is_any=True)

_POLL_INTERVAL_S = 10.0  # the longest sleep, as a clock may be set

_log = logging.getLogger("holon_actors.durable")


def _delay_s(newer: int) -> float:
    """Return for how long an engine leaves a due time to so many newer ones."""
    return min(newer * 0.2, 1.0)


async def _alive(connection: StoreConnection, leases: Leases, now: float) -> Peers:
    """Return the running engines. Those of the last poll do, unless a lease may have expired."""
    if leases.engine_id in leases.holders and leases.next_expiry > now:
        return leases.peers
    snapshot = await connection.read([keys.under(keys.LEASES)])
    return Peers.of(snapshot.rows[0], snapshot.now)


# Creates the jobs of stored schedules.
#
# An engine keeps no schedule in memory. Its poll asks whether one of its flows has a due one, and a
# periodic task then fires them in batches. As with declared schedules, one write advances a
# schedule's row and stores its jobs, so one engine succeeds and a crash loses nothing.


@dataclass(slots=True)
class _Due:
    """A schedule of a batch, and what becomes of its times."""

    row: Row
    schedule: schedule_rows.StoredSchedule
    flow: Flow[Any, Any]
    waits_since: int | None = None  # the creation of its last job, if that holds it up
    plan: FiringPlan = field(init=False)


class StoredScheduler:
    """The stored schedules, on one engine. It is the `Watcher` of the engine's poller."""

    def __init__(
        self,
        *,
        connection: StoreConnection,
        registry: Registry,
        leases: Leases,
        capacity: Capacity,
        report: Report,
        on_created: Callable[[], None],
    ) -> None:
        self.periodic_task = PeriodicTask("stored-schedules", self._work)
        self.timers: Sequence[bytes] = ()
        self._connection = connection
        self._registry = registry
        self._leases = leases
        self._capacity = capacity
        self._report = report
        self._on_created = on_created
        self._flows = FlowRanges(schedule_rows.DUE)
        self._delays: dict[bytes, float] = {}  # by prefix, see `_delay_s`
        self._gaps = 0  # among the ranges of the current poll
        self._has_any = False  # the store has had a schedule, of any flow
        self._is_due = False
        self._woken: dict[str, None] = {}  # the names of those whose last job has just stopped
        self._unreadable: set[str] = set()  # the names of those in this round
        self._skipped: dict[bytes, tuple[bytes, float]] = {}  # by prefix: up to a key, until a time
        self._firsts: dict[bytes, Row] = {}  # by prefix: the first due row of the last round
        self._working_since = 0
        self._last_batch_at = 0

    # --- finding due schedules ---

    def ranges(self) -> list[Range]:
        """Return what a poll reads: the due schedules of the flows that have had any, and the gaps
        between those flows.
        """
        self._flows.set_flows(self._registry.names(self._leases.peers))
        gaps = self._flows.gaps()
        self._gaps = len(gaps)
        return [*gaps, *self._due_ranges(1).values()]

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        """Take the rows that a poll has read."""
        if self._flows.take_gaps(rows[: self._gaps]) is None:
            self._on_created()  # the next poll finds further flows
        self.timers = self._prefixes()
        if any(rows):
            self._has_any = self._is_due = True
            self.periodic_task.trigger()

    def job_unloaded(self, head: Head) -> None:
        """Note a job that this engine has unloaded. The next job of a schedule may wait for it."""
        if not self._has_any or holds_up_schedule(head) or len(self._woken) >= _WOKEN_MAX:
            return
        if (name := schedule_of(head.id)) is not None:
            self._woken[name] = None
            self.periodic_task.trigger()

    def _prefixes(self) -> list[bytes]:
        return [] if self._capacity.is_draining else [*self._flows.in_use.values()]

    def _due_ranges(self, limit: int) -> dict[bytes, Range]:
        """Return the schedules of each flow that are due before the next poll, by their prefix.
        Only the two newest engines look ahead.
        """
        connection = self._connection
        soon = connection.in_seconds(IDLE_POLL_S if connection.is_listening else POLL_S)
        ranges = {}
        for flow, prefix in () if self._capacity.is_draining else self._flows.in_use.items():
            newer = self._leases.peers.newer_than(self._leases.engine_id, flow)
            self._delays[prefix] = _delay_s(newer)
            until = soon if newer < 2 else connection.now()
            ranges[prefix] = keys.until(prefix, until - self._delays[prefix], limit)
        for prefix, (last, until) in self._skipped.items():
            if prefix in ranges and connection.local_time() < until:
                ranges[prefix] = ranges[prefix]._replace(start=last + b"\x00")
        return ranges

    async def _work(self) -> float | Idle:
        woken = list(self._woken)
        self._woken = {}
        self._woken.update(dict.fromkeys(await self._fire_all(woken)))
        delay_s = await self._fire_due() if self._is_due else None
        if self._woken:
            return 0.0
        return _ASLEEP if delay_s is None else delay_s

    async def _fire_due(self) -> float | None:
        """Fire a page of each flow. Returns the seconds until more is due, if that is soon."""
        ranges = self._due_ranges(_PAGE)
        snapshot = await self._connection.read(list(ranges.values()))
        delays = []
        for prefix, rows in zip(ranges, snapshot.rows, strict=True):
            times = [keys.time_of(row.key[len(prefix) :]) + self._delays[prefix] for row in rows]
            due = {
                unpack(row.value)[0]: row.key
                for row, at in zip(rows, times, strict=True)
                if at <= snapshot.now
            }
            if due:  # a row that stays, as in a damaged store, must not keep the engine busy
                delays.append(POLL_S if self._firsts.get(prefix) == rows[0] else 0.0)
                self._firsts[prefix] = rows[0]
            elif rows:
                delays.append(max(times[0] - snapshot.now, 1e-3))
            self._unreadable = set()
            if not await self._fire_all(list(due)) and self._unreadable:
                self._skip(prefix, max(due[name] for name in self._unreadable))
        self._is_due = bool(delays)
        return min(delays, default=None)

    def _skip(self, prefix: bytes, last: bytes) -> None:
        """Leave the schedules up to a key to other engines for a while."""
        now = self._connection.local_time()
        _, until = self._skipped.get(prefix, (b"", now))
        self._skipped[prefix] = last, until if until > now else now + _SKIPPED_S

    # --- firing ---

    async def _fire_all(self, names: Sequence[str]) -> list[str]:
        """Do what is due for these schedules. Returns those that another writer has changed."""
        batches = [names[at : at + BATCH] for at in range(0, len(names), BATCH)]
        self._connection.rng.shuffle(batches)  # so that engines share a page
        changed = []
        for batch in batches:
            if not self._capacity.is_draining:
                changed += await self._fire_batch(batch)
        return changed

    async def _fire_batch(self, names: Sequence[str]) -> list[str]:
        ranges = [keys.only(schedule_rows.stored_key(name)) for name in names]
        snapshot = await self._connection.read(ranges)
        now = time_of(snapshot.now)
        if now - self._last_batch_at > _STALL:
            self._working_since = now
        self._last_batch_at = now
        batch = self._due_among(names, snapshot.rows, now)
        await self._find_waiting(batch)
        self._plan(batch, await _alive(self._connection, self._leases, snapshot.now), now)
        changed = []
        for group in _groups([each for each in batch if _needs_write(each, now)]):
            changed += await self._write(group, now)
        return changed

    def _due_among(
        self, names: Sequence[str], found: Sequence[Sequence[Row]], now: int
    ) -> list[_Due]:
        batch = []
        errors: dict[str, Exception] = {}
        for name, rows in zip(names, found, strict=True):
            try:
                schedule = schedule_rows.schedule_in(rows[0] if rows else None)
                if schedule is None or not schedule.is_due(now):
                    continue
            except (ConfigError, KeyError, ValueError) as error:  # such as a missing time zone
                errors[name] = error
                continue
            if (flow := self._registry.flow_for(schedule.flow, _ANY_VERSION, Peers())) is not None:
                batch.append(_Due(rows[0], schedule, flow))
        if errors:
            self._unreadable.update(errors)
            text = "%d stored schedule(s) cannot be read here, and are skipped, such as %r: %r"
            _log.error(text, len(errors), *next(iter(errors.items())))
        return batch

    async def _find_waiting(self, batch: Sequence[_Due]) -> None:
        """Note the schedules that have to wait for their last job."""
        asking = [each for each in batch if each.schedule.last and not each.schedule.overlap]
        heads = [keys.head(each.schedule.last_job or "") for each in asking]
        rows = await self._connection.get(heads)
        for each, row in zip(asking, rows, strict=True):
            try:
                head = None if row is None else Head.of(row.value)
            except ConfigError:  # engines skip such a job, so it would never finish
                continue
            if head is not None and holds_up_schedule(head):
                each.waits_since = time_of(head.created_at)

    def _plan(self, batch: Sequence[_Due], peers: Peers, now: int) -> None:
        declared = {name for each in peers.leases for name in each.capabilities.get(SCHEDULING, ())}
        since = schedule_rows.firing_since(peers)
        for each in batch:
            schedule = each.schedule
            if schedule.name in declared:
                each.plan = FiringPlan(max(now, schedule.decided))
                continue
            max_jobs = 1 if each.waits_since is None else 0
            if schedule.overlap:
                fitting = BATCH_BYTES // (schedule.input_size + 1) + 1
                max_jobs = min(max(BATCH // len(batch), 2), fitting)
            each.plan = plan(
                schedule.times,
                schedule.catchup,
                decided=schedule.decided,
                now=now,
                since=since.get(schedule.flow, now),
                max_jobs=max_jobs,
                working_since=self._working_since,
            )

    async def _write(self, batch: Sequence[_Due], now: int) -> list[str]:
        """Store the plans. Returns the schedules that another writer has changed."""
        applied = await fire(self._connection, [self._firing_of(each, now) for each in batch])
        done = [each for each, is_applied in zip(batch, applied, strict=True) if is_applied]
        if any(each.plan.jobs for each in done):
            self._on_created()
        self._report_missed(done)
        return [each.schedule.name for each, ok in zip(batch, applied, strict=True) if not ok]

    def _firing_of(self, due: _Due, now: int) -> Firing:
        def write_of(
            planned: FiringPlan, row_version: int, puts: list[tuple[bytes, bytes]]
        ) -> Write:
            changed = after_plan(schedule, planned, now, due.waits_since)
            return schedule_rows.change(due.row, changed, row_version, puts)

        schedule, name = due.schedule, due.schedule.name
        if schedule.input_hash is None:
            warn_if_time_replaces_default(name, due.flow, self._registry.warned_schedules)
        input_key = None if schedule.input_hash is None else schedule_rows.input_key(name)
        options = SubmitOptions(schedule.timeout_s, key=schedule.key, tags=schedule.tags or None)
        return Firing(name, due.plan, options, partial(_job, due), write_of, input_key)

    def _report_missed(self, batch: Sequence[_Due]) -> None:
        """Count and log by flow, as there may be any number of schedules."""
        by_flow = defaultdict(list)
        for each in batch:
            self._report.missed[f"stored:{each.schedule.flow}"] += each.plan.missed
            if each.plan.missed:
                by_flow[each.schedule.flow].append(each)
        for flow, late in by_flow.items():
            first = late[0].schedule
            reason = f"job {first.last_job!r} is unfinished"
            _log.warning(
                "%d stored schedule(s) of flow %r skip %d missed time(s), such as %r: %s",
                len(late),
                flow,
                sum(each.plan.missed for each in late),
                first.name,
                reason if late[0].waits_since else "no engine was running, or it was late",
            )


def _needs_write(due: _Due, now: int) -> bool:
    """One that was only woken by its last job keeps the time of its next check."""
    check_at = due.schedule.check_at
    return due.plan.until > due.schedule.decided or (check_at is not None and check_at <= now)


def _groups(batch: Sequence[_Due]) -> Iterator[list[_Due]]:
    """Split a batch, so that few large inputs are in memory at once."""
    group: list[_Due] = []
    size = 0
    for each in batch:
        group.append(each)
        size += each.schedule.input_size * len(each.plan.jobs)
        if size > BATCH_BYTES:
            yield group
            group = []
            size = 0
    if group:
        yield group


def _job(due: _Due, time: int, nonce: bytes, given: Row | None) -> NewJob:
    """Return a job as if it was submitted by name, so that it runs on the newest version."""
    schedule = due.schedule
    if given is None:  # or the schedule has changed since it was read, and the write will fail
        data, digests, _ = encode_input(None, default_input(due.flow, schedule.times, time))
    else:
        data, digests = unpack(given.value)[:2]
    head = Head(
        id=job_id_of(schedule.name, time),
        nonce=nonce,
        flow=schedule.flow,
        version=None,
        any_version=True,
        digests=digests,
        created_at=0.0,
    )
    return NewJob(head, JobInput(data, module=schedule.module))


class Scheduler:
    """The schedules that one engine declares. Each has a periodic task, so that one that fails
    delays no other. It is a `Watcher` for those that it leaves to newer engines.
    """

    timers: Sequence[bytes] = ()

    def __init__(
        self,
        flows: dict[Schedule, NamedFlow],
        *,
        connection: StoreConnection,
        context: Context,
        leases: Leases,
        capacity: Capacity,
        report: Report,
        on_created: Callable[[], None],
    ) -> None:
        self._each: list[_Declared] = []
        for number, (schedule, flow) in enumerate(flows.items()):
            each = _Declared(
                schedule, flow, connection, context, leases, capacity, report, on_created
            )
            each.periodic_task = PeriodicTask(f"schedule-{number}", each.check)
            leases.capabilities.setdefault(SCHEDULING, {})[each.name] = astuple(each.times)
            report.missed[each.name] = 0
            self._each.append(each)
        self._connection = connection
        self._watched: list[_Declared] = []  # by the current poll
        self._by_name = {each.name: each for each in self._each}
        self.periodic_tasks = [each.periodic_task for each in self._each]

    async def start(self) -> None:
        """Store the schedules that are new or have changed."""
        checks = [each.check(is_start=True) for each in self._each]
        for result in await asyncio.gather(*checks, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result

    def ranges(self) -> list[Range]:
        """Return the rows of the schedules that newer engines should have fired by now."""
        now = self._connection.now()
        self._watched = [each for each in self._each if each.is_watched(now)]
        return [keys.only(schedule_key(each.name)) for each in self._watched]

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        """Take the rows that a poll has read."""
        for each, found in zip(self._watched, rows, strict=True):
            each.note_row(found)

    def job_unloaded(self, head: Head) -> None:
        """Note a job that this engine has unloaded. The next job of a schedule may wait for it."""
        each = self._by_name.get(head.id.rpartition("@")[0])
        if each is not None and each.is_waiting:
            each.wake()


class _Declared:
    """One schedule on one engine."""

    periodic_task: PeriodicTask

    def __init__(
        self,
        schedule: Schedule,
        flow: NamedFlow,
        connection: StoreConnection,
        context: Context,
        leases: Leases,
        capacity: Capacity,
        report: Report,
        on_created: Callable[[], None],
    ) -> None:
        self.name = schedule.name
        self.times = schedule._times
        self.is_waiting = False  # for the previous job
        self._context = context
        self._capacity = capacity
        self._report = report
        self._on_created = on_created
        self._connection = connection
        self._schedule = schedule
        self._flow = flow
        self._since: int | None = None
        self._logged = 0  # the last time that was logged as waiting
        self._leases = leases
        self._watch_at: float | None = None  # while it is left to newer engines
        self._peers: Peers | None = None  # at that time
        self._newer = 0  # among those, that declare it

    def is_watched(self, now: float) -> bool:
        """Return whether a poll has to read the row."""
        if self._watch_at is not None and self._peers is not self._leases.peers:
            self._declared_in(self._leases.peers)
            if self._newer < 2:
                self.wake()
        return self._watch_at is not None and self._watch_at <= now

    def note_row(self, found: Sequence[Row]) -> None:
        """Take the row from a poll, and check the schedule if the newer engines are late."""
        try:
            due = self.times.next_after(ScheduleRow.of(found[0].value).decided) if found else 0
        except ConfigError:  # the check reports it
            due = 0
        self._watch_at = math.inf if due is None else due / SECOND + _delay_s(self._newer)
        if self._watch_at <= self._connection.now():
            self.wake()

    def wake(self) -> None:
        """Check the schedule now."""
        self._watch_at = None
        self.periodic_task.trigger()

    def _declared_in(self, peers: Peers) -> list[Times]:
        """Return the times with which engines declare it, and count the newer ones."""
        found = {each.engine: at for each in peers.leases if (at := declared_by(each, self.name))}
        self._peers = peers
        self._newer = len([*takewhile(self._leases.engine_id.__ne__, reversed(found))])
        return [*found.values()]

    async def check(self, *, is_start: bool = False) -> float | Idle:
        """Do what is due. Returns the seconds until the next check. The engine's start only stores
        the schedule, and gets the store's errors.
        """
        connection = self._connection.foreground if is_start else self._connection
        if self._watch_at is not None:
            if (left_s := self._watch_at + 2 * IDLE_POLL_S - connection.now()) > 0:
                return Idle(min(left_s + 1e-3, _POLL_INTERVAL_S), left_s)
            self._watch_at = None  # no poll has come
        ranges = [keys.only(key(self.name)) for key in (schedule_key, schedule_rows.stored_key)]
        snapshot = await connection.read(ranges)
        now = time_of(snapshot.now)
        found = next(iter(snapshot.rows[0]), None)
        self._since = now if self._since is None else self._since
        row = None if found is None else ScheduleRow.of(found.value)
        is_changed = row is None or (row.times, row.flow) != (self.times, self._flow.name)
        fresh_at = math.inf if is_changed else snapshot.now
        declared = self._declared_in(await _alive(connection, self._leases, fresh_at))
        if self._capacity.is_draining or (declared and declared[-1] != self.times):
            return Idle(1.0)  # in a rolling deploy, the times of the newest engine apply
        if found is None or row is None or is_changed:
            await connection.write(self._definition(found, now))
            return 0.0
        stored_row = next(iter(snapshot.rows[1]), None)
        if (last := schedule_rows.last_in(stored_row) or 0) > (row.last or 0):
            row = replace(row, decided=max(row.decided, last), last=last)
        due = self.times.next_after(row.decided)
        due_at = math.inf if due is None else due / SECOND + _delay_s(self._newer)
        if self._newer > 1 and not is_start:
            self._watch_at = max(due_at, snapshot.now + _delay_s(self._newer))
        if due is None or due_at > now / SECOND or is_start:
            due_s = max(due_at - snapshot.now, 1e-3)
            return Idle(min(due_s, _POLL_INTERVAL_S), due_s)
        if len(declared) > 1 and now - SECOND < due <= self._since:
            return POLL_S  # an engine that was running at that time is about to create the job
        if stored_row is not None and not await self._overrule(stored_row, now):
            return 0.0
        return await self._fire(row, found.stamp, now, self._since)

    async def _overrule(self, row: Row, now: int) -> bool:
        """Take the times until now away from the stored schedule with this name, whose jobs would
        have the same ids. Returns False if that has changed meanwhile.
        """
        stored = schedule_rows.schedule_in(row)
        if stored is None or (self.times.next_after(stored.decided) or math.inf) > now:
            return True
        row_version = self._connection.new_row_version()
        write = schedule_rows.change(row, replace(stored, decided=now), row_version)
        return await self._connection.write(write)

    def _definition(self, found: Row | None, now: int) -> Write:
        """Return the write for a new or changed schedule. Changed times apply from now on."""
        row = ScheduleRow(self.name, self._flow.name, *astuple(self.times), decided=now)  # type: ignore[misc]
        if found is not None:
            old = ScheduleRow.of(found.value)
            decided = old.decided if old.times == self.times else max(old.decided, now)
            row = replace(row, decided=decided, last=old.last, missed=old.missed)
        expected = ABSENT if found is None else found.stamp
        return Write(
            schedule_key(self.name), expected, self._connection.new_row_version(), row.packed()
        )

    async def _fire(self, row: ScheduleRow, row_version: int, now: int, since: int) -> float | Idle:
        schedule = self._schedule
        previous = row.last_job
        self.is_waiting = not schedule.overlap
        max_jobs = BATCH if schedule.overlap else 0 if await self._is_unfinished(previous) else 1
        self.is_waiting = not max_jobs
        planned = plan(
            self.times,
            schedule.catchup,
            decided=row.decided,
            now=now,
            since=since,
            max_jobs=max_jobs,
        )
        if planned.until > row.decided and not await self._write(row, row_version, planned):
            return 0.0
        if planned.missed:
            reason = (
                "the engine was not running, or was late"
                if max_jobs
                else f"job {previous!r} is unfinished"
            )
            self._report.missed_times(self.name, planned.missed, reason)
        if max_jobs:
            return 0.0
        waiting = self.times.next_after(max(planned.until, self._logged))
        if waiting is not None and waiting <= now:
            self._logged = now
            late = job_id_of(self.name, waiting)
            _log.warning("schedule %r missed %r: job %r is unfinished", self.name, late, previous)
        following = self.times.next_after(now)
        return Idle(POLL_S, math.inf if following is None else (following - now) / SECOND)

    async def _is_unfinished(self, job_id: str | None) -> bool:
        if not job_id:
            return False
        (row,) = await self._connection.get([keys.head(job_id)])
        return row is not None and holds_up_schedule(Head.of(row.value))

    async def _write(self, row: ScheduleRow, expected: int, planned: FiringPlan) -> bool:
        """Store a plan. Returns whether it was applied."""

        def write_of(done: FiringPlan, row_version: int, puts: list[tuple[bytes, bytes]]) -> Write:
            value = advanced(row, done).packed()
            return Write(schedule_key(self.name), expected, row_version, value, puts)

        firing = Firing(self.name, planned, self._schedule._options, self._job_at, write_of)
        (is_applied,) = await fire(self._connection, [firing])
        if planned.jobs:
            self._on_created()
        return is_applied

    def _job_at(self, time: int, nonce: bytes, _: Row | None) -> NewJob:
        # Without the trace of whatever has woken this periodic task.
        return self._context.copy().run(job_at, self._schedule, self._flow, time, nonce)

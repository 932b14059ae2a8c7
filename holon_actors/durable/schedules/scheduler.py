"""Fires the schedules that an engine declares (`Scheduler`), and those that clients have stored
(`StoredScheduler`).

A schedule *fires* when it creates the jobs for its due times. Its row says up to which time it is
*decided*: each earlier time has got its job, or is *missed* and never gets one. A *plan* decides
further times; see `planning.py`. Times of schedules are integers, of which `SECOND` make a second.

Many engines may have the same schedule. They know of each other through their *leases*, the rows
that show that they are alive. The engine that started last fires the schedule. Each older engine
waits a little longer, so it steps in only if the newer ones are late. One write advances the
schedule's row and stores the jobs, so only one engine succeeds, and a crash loses nothing.
"""

import asyncio
import logging
import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import astuple, dataclass, field, replace
from functools import partial
from itertools import takewhile
from typing import Any

from holon_actors.durable.claiming import IDLE_POLL_S, Fleet, FlowRanges
from holon_actors.durable.client import NewJob, SubmitOptions
from holon_actors.durable.host import JobRunner
from holon_actors.durable.schedules.planning import BATCH, FiringPlan, advanced, after_plan, plan
from holon_actors.durable.schedules.schedule import Schedule
from holon_actors.durable.schedules.schedule_client import NamedFlow, job_at
from holon_actors.durable.schedules.scheduled_jobs import (
    BATCH_BYTES,
    Firing,
    default_input,
    fire,
    holds_up_schedule,
)
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.persistence.batches import split_by_size
from holon_actors.persistence.codec.inputs import encode_input
from holon_actors.persistence.connection import POLL_S, Idle, PeriodicTask, StoreConnection
from holon_actors.persistence.rows import (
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
from holon_actors.storage.store import ABSENT, Range, Row, Write

# The due schedules of one flow that one round reads.
_PAGE = 1_000
# The most schedules that are woken by the end of their last job. Any others find out at their next
# check.
_WOKEN_MAX = 10_000
# If more time than this passes between two batches, `_working_since` starts anew.
_STALL = 5 * SECOND
# After this long, an engine looks again at schedules that it could not read.
_SKIPPED_S = 60.0
# The task sleeps until the poll triggers it.
_ASLEEP = Idle(3_600.0)
_ANY_VERSION = keys.version(None, is_any=True)

# The longest sleep of a declared schedule, because the clock may be set meanwhile.
_POLL_INTERVAL_S = 10.0

_log = logging.getLogger("holon_actors.durable")


def _delay_s(newer: int) -> float:
    """Return how long an engine waits after a due time, given the number of `newer` engines."""
    return min(newer * 0.2, 1.0)


async def _alive(connection: StoreConnection, fleet: Fleet, now: float) -> Peers:
    """Return the running engines. The last poll's list is used unless a lease may have expired."""
    if fleet.engine_id in fleet.holders and fleet.next_expiry > now:
        return fleet.peers
    return await connection.read_peers()


# --- stored schedules ---


@dataclass(slots=True)
class _Due:
    """A schedule of a batch, and what becomes of its times."""

    row: Row
    schedule: schedule_rows.StoredSchedule
    flow: Flow[Any, Any]
    # If the schedule waits for its last job: the time at which that job was created.
    waits_since: int | None = None
    plan: FiringPlan = field(init=False)


class StoredScheduler:
    """Fires the stored schedules, on one engine.

    The engine keeps no schedule in memory. As the `Watcher` of its poller, this class has each poll
    ask whether one of the engine's flows has a due schedule. A periodic task then fires those in
    batches. The due schedules of one flow are listed under one *prefix*.
    """

    def __init__(self, runner: JobRunner) -> None:
        self.periodic_task = PeriodicTask("stored-schedules", self._work)
        self.timers: Sequence[bytes] = ()
        self._connection = runner.connection
        self._fleet = runner.fleet
        self._runner = runner
        self._flows = FlowRanges(schedule_rows.DUE)
        # By prefix: how long this engine leaves a due schedule to newer ones.
        self._delays: dict[bytes, float] = {}
        # How many of the ranges of the current poll are *gaps*: the ranges between the prefixes of
        # the flows that are known to have schedules. A row in a gap reveals a further flow.
        self._gaps = 0
        # Whether the store has had a schedule, of any flow.
        self._has_any = False
        # Whether a poll or the last round has found schedules that are due, or soon will be.
        self._is_due = False
        # The names of the schedules whose last job has just stopped.
        self._woken: dict[str, None] = {}
        # The names of the schedules that could not be read in this round.
        self._unreadable: set[str] = set()
        # By prefix: the key up to which schedules are skipped, and the time until which they are.
        self._skipped: dict[bytes, tuple[bytes, float]] = {}
        self._firsts: dict[bytes, Row] = {}  # by prefix: the first due row of the last round
        # When the current run of batches began. Lateness is measured at that time; see `plan`.
        self._working_since = 0
        self._last_batch_at = 0

    # --- finding due schedules ---

    def ranges(self) -> list[Range]:
        """Return what a poll reads: the due schedules of the flows that have had any, and the gaps
        between those flows.
        """
        self._flows.set_flows(self._runner.registry.names(self._fleet.peers))
        gaps = self._flows.gaps()
        self._gaps = len(gaps)
        return [*gaps, *self._due_ranges(1).values()]

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        """Take the rows that a poll has read."""
        if self._flows.take_gaps(rows[: self._gaps]) is None:
            # Poll again at once, because the next poll finds further flows.
            self._runner.poll_if_on_duty()
        self.timers = self._prefixes()
        if any(rows):
            self._has_any = self._is_due = True
            self.periodic_task.trigger()

    def job_unloaded(self, head: Head) -> None:
        """Note a job that this engine has unloaded. The next job of a schedule may wait for it."""
        if not self._has_any or holds_up_schedule(head) or len(self._woken) >= _WOKEN_MAX:
            return
        name = schedule_of(head.id)
        if name is not None:
            self._woken[name] = None
            self.periodic_task.trigger()

    def _prefixes(self) -> list[bytes]:
        return [] if self._runner.is_draining else [*self._flows.in_use.values()]

    def _due_ranges(self, limit: int) -> dict[bytes, Range]:
        """Return the schedules of each flow that are due before the next poll, by their prefix.
        Only the two newest engines look ahead.
        """
        connection = self._connection
        poll_s = IDLE_POLL_S if connection.is_listening else POLL_S
        soon = connection.in_seconds(poll_s)
        ranges = {}
        in_use = {} if self._runner.is_draining else self._flows.in_use
        for flow, prefix in in_use.items():
            newer = self._fleet.peers.newer_than(self._fleet.engine_id, flow)
            self._delays[prefix] = _delay_s(newer)
            until = soon if newer < 2 else connection.now()
            ranges[prefix] = keys.until(prefix, until - self._delays[prefix], limit)
        for prefix, (last, until) in self._skipped.items():
            if prefix in ranges and connection.local_time() < until:
                ranges[prefix] = ranges[prefix]._replace(start=last + b"\x00")
        return ranges

    async def _work(self) -> float | Idle:
        """Run one round of the periodic task. Returns the time until the next round."""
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
                for row, due_at in zip(rows, times, strict=True)
                if due_at <= snapshot.now
            }
            if due:
                # If the first row has stayed since the last round, as in a damaged store, pause so
                # that it does not keep the engine busy.
                pause_s = POLL_S if self._firsts.get(prefix) == rows[0] else 0.0
                delays.append(pause_s)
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
        if until <= now:
            until = now + _SKIPPED_S
        self._skipped[prefix] = last, until

    # --- firing ---

    async def _fire_all(self, names: Sequence[str]) -> list[str]:
        """Do what is due for these schedules. Returns those that another writer has changed."""
        batches = [names[start : start + BATCH] for start in range(0, len(names), BATCH)]
        # In a random order, engines that have read the same page mostly work on different batches.
        self._connection.rng.shuffle(batches)
        changed = []
        for batch in batches:
            if not self._runner.is_draining:
                changed += await self._fire_batch(batch)
        return changed

    async def _fire_batch(self, names: Sequence[str]) -> list[str]:
        """Read, plan and fire some schedules. Returns those that another writer has changed."""
        ranges = [keys.only(schedule_rows.stored_key(name)) for name in names]
        snapshot = await self._connection.read(ranges)
        now = time_of(snapshot.now)
        if now - self._last_batch_at > _STALL:
            self._working_since = now
        self._last_batch_at = now
        batch = self._due_among(names, snapshot.rows, now)
        await self._find_waiting(batch)
        self._plan(batch, await _alive(self._connection, self._fleet, snapshot.now), now)
        changed = []
        to_write = [due for due in batch if _needs_write(due, now)]
        # Only few large inputs may be in memory at once.
        for group in split_by_size(to_write, _size_of_inputs, BATCH_BYTES):
            changed += await self._write(group, now)
        return changed

    def _due_among(
        self, names: Sequence[str], rows_by_name: Sequence[Sequence[Row]], now: int
    ) -> list[_Due]:
        """Return the schedules that are due and whose flow this engine has. Log unreadable ones."""
        batch = []
        errors: dict[str, Exception] = {}
        for name, rows in zip(names, rows_by_name, strict=True):
            try:
                schedule = schedule_rows.schedule_in(rows[0] if rows else None)
                if schedule is None or not schedule.is_due(now):
                    continue
            except (ConfigError, KeyError, ValueError) as error:
                # This machine may lack the schedule's time zone, for example.
                errors[name] = error
                continue
            flow = self._runner.registry.flow_for(schedule.flow, _ANY_VERSION, Peers())
            if flow is not None:
                batch.append(_Due(rows[0], schedule, flow))
        if errors:
            self._unreadable.update(errors)
            text = "%d stored schedule(s) cannot be read here, and are skipped, such as %r: %r"
            first_name = next(iter(errors))
            _log.error(text, len(errors), first_name, errors[first_name])
        return batch

    async def _find_waiting(self, batch: Sequence[_Due]) -> None:
        """Note the schedules that have to wait for their last job."""
        may_wait = [due for due in batch if due.schedule.last and not due.schedule.overlap]
        heads = [keys.head(due.schedule.last_job or "") for due in may_wait]
        rows = await self._connection.get(heads)
        for due, row in zip(may_wait, rows, strict=True):
            try:
                head = None if row is None else Head.of(row.value)
            except ConfigError:
                # Engines skip a job whose row cannot be read, so it would never finish.
                continue
            if head is not None and holds_up_schedule(head):
                due.waits_since = time_of(head.created_at)

    def _plan(self, batch: Sequence[_Due], peers: Peers, now: int) -> None:
        """Set the `plan` of each schedule."""
        declared: set[str] = set()
        for lease in peers.leases:
            declared.update(lease.capabilities.get(SCHEDULING, ()))
        since = schedule_rows.firing_since(peers)
        for due in batch:
            schedule = due.schedule
            if schedule.name in declared:
                # A running engine declares a schedule with this name, which takes precedence.
                due.plan = FiringPlan(max(now, schedule.decided))
                continue
            max_jobs = 1 if due.waits_since is None else 0
            if schedule.overlap:
                fitting = BATCH_BYTES // (schedule.input_size + 1) + 1
                max_jobs = min(max(BATCH // len(batch), 2), fitting)
            due.plan = plan(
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
        applied = await fire(self._connection, [self._firing_of(due, now) for due in batch])
        done = [due for due, is_applied in zip(batch, applied, strict=True) if is_applied]
        if any(due.plan.jobs for due in done):
            self._runner.poll_if_on_duty()
        self._report_missed(done)
        return [
            due.schedule.name
            for due, is_applied in zip(batch, applied, strict=True)
            if not is_applied
        ]

    def _firing_of(self, due: _Due, now: int) -> Firing:
        def write_of(
            planned: FiringPlan, row_version: int, puts: list[tuple[bytes, bytes]]
        ) -> Write:
            changed = after_plan(schedule, planned, now, due.waits_since)
            return schedule_rows.change(due.row, changed, row_version, puts)

        schedule = due.schedule
        name = schedule.name
        input_key = None if schedule.input_hash is None else schedule_rows.input_key(name)
        options = SubmitOptions(schedule.timeout_s, key=schedule.key, tags=schedule.tags or None)
        return Firing(name, due.plan, options, partial(_job, due), write_of, input_key)

    def _report_missed(self, batch: Sequence[_Due]) -> None:
        """Count and log by flow, as there may be any number of schedules."""
        by_flow = defaultdict(list)
        for due in batch:
            self._runner.report.missed[f"stored:{due.schedule.flow}"] += due.plan.missed
            if due.plan.missed:
                by_flow[due.schedule.flow].append(due)
        for flow, late in by_flow.items():
            first = late[0].schedule
            reason = "no engine was running, or it was late"
            if late[0].waits_since:
                reason = f"job {first.last_job!r} is unfinished"
            _log.warning(
                "%d stored schedule(s) of flow %r skip %d missed time(s), such as %r: %s",
                len(late),
                flow,
                sum(due.plan.missed for due in late),
                first.name,
                reason,
            )


def _needs_write(due: _Due, now: int) -> bool:
    """Return whether a plan has to be stored. A schedule that was only woken by its last job, and
    has decided nothing, keeps the time of its next check.
    """
    check_at = due.schedule.check_at
    is_check_due = check_at is not None and check_at <= now
    return due.plan.until > due.schedule.decided or is_check_due


def _size_of_inputs(due: _Due) -> int:
    return due.schedule.input_size * len(due.plan.jobs)


def _job(due: _Due, time: int, nonce: bytes, input_row: Row | None) -> NewJob:
    """Return a job as if it was submitted by name, so that it runs on the newest version."""
    schedule = due.schedule
    if input_row is None:
        # The schedule has no input. If it has lost one since it was read, the write will fail.
        data, digests, _ = encode_input(None, default_input(due.flow, schedule.times, time))
    else:
        data, digests = unpack(input_row.value)[:2]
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


# --- declared schedules ---


class Scheduler:
    """Fires the schedules that one engine declares. Each has its own periodic task, so that one
    that fails delays no other.

    If several newer engines declare a schedule too, this one only *watches* it: its row is read as
    part of the engine's poll, for which this class is a `Watcher`.
    """

    timers: Sequence[bytes] = ()

    def __init__(self, flows: dict[Schedule, NamedFlow], runner: JobRunner) -> None:
        self._declared: list[_Declared] = []
        for number, (schedule, flow) in enumerate(flows.items()):
            declared = _Declared(schedule, flow, runner)
            declared.periodic_task = PeriodicTask(f"schedule-{number}", declared.check)
            times_by_name = runner.lease.capabilities.setdefault(SCHEDULING, {})
            times_by_name[declared.name] = astuple(declared.times)
            runner.report.missed[declared.name] = 0
            self._declared.append(declared)
        self._connection = runner.connection
        # The schedules whose rows the current poll reads.
        self._watched: list[_Declared] = []
        self._by_name = {declared.name: declared for declared in self._declared}
        self.periodic_tasks = [declared.periodic_task for declared in self._declared]

    async def start(self) -> None:
        """Store the schedules that are new or have changed."""
        checks = [declared.check(is_start=True) for declared in self._declared]
        for result in await asyncio.gather(*checks, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result

    def ranges(self) -> list[Range]:
        """Return the rows of the schedules that newer engines should have fired by now."""
        now = self._connection.now()
        self._watched = [declared for declared in self._declared if declared.is_watched(now)]
        return [keys.only(schedule_key(declared.name)) for declared in self._watched]

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        """Take the rows that a poll has read."""
        for declared, schedule_row in zip(self._watched, rows, strict=True):
            declared.note_row(schedule_row)

    def job_unloaded(self, head: Head) -> None:
        """Note a job that this engine has unloaded. The next job of a schedule may wait for it."""
        declared = self._by_name.get(head.id.rpartition("@")[0])
        if declared is not None and declared.is_waiting:
            declared.wake()


class _Declared:
    """One schedule on one engine."""

    periodic_task: PeriodicTask

    def __init__(self, schedule: Schedule, flow: NamedFlow, runner: JobRunner) -> None:
        self.name = schedule.name
        self.times = schedule._times
        # True while the schedule waits for its previous job.
        self.is_waiting = False
        self._runner = runner
        self._connection = runner.connection
        self._schedule = schedule
        self._flow = flow
        # The time of the first check on this engine.
        self._since: int | None = None
        self._logged = 0  # the last time that was logged as waiting
        self._fleet = runner.fleet
        # While the schedule is left to newer engines: the time from which polls read its row.
        self._watch_at: float | None = None
        # The running engines, as of the last call of `_declared_in`.
        self._peers: Peers | None = None
        # How many of those are newer than this engine, and declare the schedule too.
        self._newer = 0

    def is_watched(self, now: float) -> bool:
        """Return whether a poll has to read the row."""
        if self._watch_at is not None and self._peers is not self._fleet.peers:
            self._declared_in(self._fleet.peers)
            if self._newer < 2:
                self.wake()
        return self._watch_at is not None and self._watch_at <= now

    def note_row(self, rows: Sequence[Row]) -> None:
        """Take the row from a poll, and check the schedule if the newer engines are late."""
        try:
            due = self.times.next_after(ScheduleRow.of(rows[0].value).decided) if rows else 0
        except ConfigError:
            # The row cannot be read. Wake the check, which reports that.
            due = 0
        self._watch_at = math.inf if due is None else due / SECOND + _delay_s(self._newer)
        if self._watch_at <= self._connection.now():
            self.wake()

    def wake(self) -> None:
        """Check the schedule now."""
        self._watch_at = None
        self.periodic_task.trigger()

    def _declared_in(self, peers: Peers) -> list[Times]:
        """Return the times with which engines declare the schedule, oldest engine first. It also
        counts the engines that are newer than this one.
        """
        by_engine = {}
        for lease in peers.leases:
            times = declared_by(lease, self.name)
            if times:
                by_engine[lease.engine] = times
        self._peers = peers
        newer = takewhile(lambda engine: engine != self._fleet.engine_id, reversed(by_engine))
        self._newer = len([*newer])
        return [*by_engine.values()]

    async def check(self, *, is_start: bool = False) -> float | Idle:
        """Do what is due, and return the seconds until the next check. With `is_start` it only
        stores the schedule, and raises the store's errors instead of retrying.
        """
        connection = self._connection.foreground if is_start else self._connection
        if self._watch_at is not None:
            left_s = self._watch_at + 2 * IDLE_POLL_S - connection.now()
            if left_s > 0:
                return Idle(min(left_s + 1e-3, _POLL_INTERVAL_S), left_s)
            self._watch_at = None  # No poll has read the row in time, so check it here.

        ranges = [keys.only(key(self.name)) for key in (schedule_key, schedule_rows.stored_key)]
        snapshot = await connection.read(ranges)
        now = time_of(snapshot.now)
        declared_rows, stored_rows = snapshot.rows
        declared_row = declared_rows[0] if declared_rows else None
        if self._since is None:
            self._since = now

        row = None if declared_row is None else ScheduleRow.of(declared_row.value)
        is_changed = row is None or (row.times, row.flow) != (self.times, self._flow.name)
        # Before a definition is written, `math.inf` forces a fresh read of the leases.
        fresh_at = math.inf if is_changed else snapshot.now
        declared = self._declared_in(await _alive(connection, self._fleet, fresh_at))
        is_outdated = bool(declared) and declared[-1] != self.times
        if self._runner.is_draining or is_outdated:
            return Idle(1.0)  # in a rolling deploy, the times of the newest engine apply
        if declared_row is None or row is None or is_changed:
            await connection.write(self._definition(declared_row, now))
            return 0.0

        stored_row = stored_rows[0] if stored_rows else None
        last = schedule_rows.last_in(stored_row) or 0
        if last > (row.last or 0):  # A stored schedule with this name has created a later job.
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
        return await self._fire(row, declared_row.stamp, now, self._since)

    async def _overrule(self, row: Row, now: int) -> bool:
        """Mark the times until now as decided in the stored schedule with this name, whose jobs
        would have the same ids. Returns False if its row has changed meanwhile.
        """
        stored = schedule_rows.schedule_in(row)
        if stored is None or (self.times.next_after(stored.decided) or math.inf) > now:
            return True
        row_version = self._connection.new_row_version()
        write = schedule_rows.change(row, replace(stored, decided=now), row_version)
        return await self._connection.write(write)

    def _definition(self, old_row: Row | None, now: int) -> Write:
        """Return the write for a new or changed schedule. Changed times apply from now on."""
        row = ScheduleRow(self.name, self._flow.name, *astuple(self.times), decided=now)  # type: ignore[misc]
        if old_row is not None:
            old = ScheduleRow.of(old_row.value)
            decided = old.decided if old.times == self.times else max(old.decided, now)
            row = replace(row, decided=decided, last=old.last, missed=old.missed)
        expected = ABSENT if old_row is None else old_row.stamp
        return Write(
            schedule_key(self.name), expected, self._connection.new_row_version(), row.packed()
        )

    async def _fire(self, row: ScheduleRow, row_version: int, now: int, since: int) -> float | Idle:
        """Plan the due times and store their jobs. Returns the time until the next check."""
        schedule = self._schedule
        previous = row.last_job
        self.is_waiting = not schedule.overlap
        if schedule.overlap:
            max_jobs = BATCH
        elif await self._is_unfinished(previous):
            max_jobs = 0
        else:
            max_jobs = 1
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
            self._runner.report.missed_times(self.name, planned.missed, reason)
        if max_jobs:
            return 0.0

        # The previous job is unfinished. Log each time that has to wait for it, but only once.
        waiting = self.times.next_after(max(planned.until, self._logged))
        if waiting is not None and waiting <= now:
            self._logged = now
            late = job_id_of(self.name, waiting)
            _log.warning("schedule %r missed %r: job %r is unfinished", self.name, late, previous)
        following = self.times.next_after(now)
        next_s = math.inf if following is None else (following - now) / SECOND
        return Idle(POLL_S, next_s)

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
            self._runner.poll_if_on_duty()
        return is_applied

    def _job_at(self, time: int, nonce: bytes, _: Row | None) -> NewJob:
        # The job is made in the engine's context, so that it does not get the trace of whatever has
        # woken this periodic task.
        return self._runner.context.copy().run(job_at, self._schedule, self._flow, time, nonce)

"""Creates the jobs of the schedules that an engine declares.

All engines that declare a schedule try to. One write advances the schedule's row and stores the
jobs, so that one of them succeeds, and a crash loses nothing.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Iterable, Sequence
from contextvars import Context
from dataclasses import astuple, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.durable.client import NewJob, new_job
from holon_actors.durable.connection import POLL_S, Idle, StoreConnection
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import (
    SCHEDULING,
    SECOND,
    Head,
    Peers,
    ScheduleRow,
    declared_by,
    job_id_of,
    keys,
    schedule_key,
    schedule_rows,
    time_of,
)
from holon_actors.durable.schedules.planning import BATCH, Plan, plan
from holon_actors.durable.schedules.schedule import Schedule
from holon_actors.durable.schedules.scheduled_jobs import (
    BATCH_BYTES,
    holds_up_schedule,
    rows_of_jobs,
    warn_if_time_replaces_default,
)
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, FlowInputError
from holon_actors.storage.store import ABSENT, Row, Write
from holon_actors.typed_values.setting_checks import require

if TYPE_CHECKING:
    from holon_actors.durable.claiming import Capacity, Leases
    from holon_actors.durable.connection import PeriodicTask
    from holon_actors.durable.host import Report

__all__ = ["Scheduler", "declare"]

_POLL_INTERVAL_S = 10.0  # the longest sleep, as a clock may be set

_log = logging.getLogger("holon_actors.durable")


class NamedFlow(NamedTuple):
    """The flow of a schedule, and its name in the store."""

    name: str
    flow: Flow[Any, Any]


def declare(
    schedules: Schedule | Iterable[Schedule], registry: Registry
) -> dict[Schedule, NamedFlow]:
    """Register the flows of schedules, and return the flow of each. Raises `ConfigError`, and
    `CodecError` for an input that cannot be stored.
    """
    given = [*schedules] if isinstance(schedules, Iterable) else [schedules]
    are_valid = all(isinstance(each, Schedule) for each in given)
    require("DurableEngine(schedules)", schedules, are_valid, "a list of `Schedule` objects")
    flows: dict[Schedule, NamedFlow] = {}
    # Those with the name of a flow come last, as another one may register it.
    for each in sorted(dict.fromkeys(given), key=lambda each: isinstance(each.flow, str)):
        if any(other.name == each.name for other in flows):
            raise ConfigError(f"two schedules have the name {each.name!r}: give one a `name=`")
        flows[each] = _flow_of(each, registry)
        try:
            _job_at(each, flows[each], 0, b"")
        except FlowInputError as error:
            error.add_note(f"The input of schedule {each.name!r} is its `input=`, or its time.")
            raise
        if not each._has_input:
            warn_if_time_replaces_default(each.name, flows[each].flow, registry.warned_schedules)
    return flows


def _flow_of(schedule: Schedule, registry: Registry) -> NamedFlow:
    flow = schedule.flow
    if not isinstance(flow, str):
        return NamedFlow(registry.adopt(flow, schedule.name), flow)
    versions = [each.flow for each in registry.catalog if each.name == flow]
    if not versions:
        raise ConfigError(
            f"schedule {schedule.name!r} is for the flow {flow!r}, which this engine does not have:"
            " add it to `flows`, or store the schedule with `put_schedule`"
        )
    return NamedFlow(flow, versions[-1])


def _job_at(schedule: Schedule, named: NamedFlow, time: int, nonce: bytes) -> NewJob:
    job_id = job_id_of(schedule.name, time)
    data = schedule._input_at(time, named.flow)
    return new_job(job_id, nonce, named.flow, data, name=named.name)


class Scheduler:
    """The schedules that one engine declares. Each has a periodic task, so that one that fails
    delays no other.
    """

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
        from holon_actors.durable.connection import PeriodicTask  # noqa: PLC0415  # loads actors

        self._each: list[_Declared] = []
        for number, (schedule, flow) in enumerate(flows.items()):
            each = _Declared(schedule, flow, connection, context, capacity, report, on_created)
            each.periodic_task = PeriodicTask(f"schedule-{number}", each.check)
            leases.capabilities.setdefault(SCHEDULING, {})[each.name] = astuple(each.times)
            report.missed[each.name] = 0
            self._each.append(each)
        self._by_name = {each.name: each for each in self._each}
        self.periodic_tasks = [each.periodic_task for each in self._each]

    async def start(self) -> None:
        """Store the schedules that are new or have changed."""
        checks = [each.check(is_start=True) for each in self._each]
        for result in await asyncio.gather(*checks, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result

    def job_unloaded(self, head: Head) -> None:
        """Note a job that this engine has unloaded. The next job of a schedule may wait for it."""
        each = self._by_name.get(head.id.rpartition("@")[0])
        if each is not None and each.is_waiting:
            each.periodic_task.trigger()


class _Declared:
    """One schedule on one engine."""

    periodic_task: PeriodicTask

    def __init__(
        self,
        schedule: Schedule,
        flow: NamedFlow,
        connection: StoreConnection,
        context: Context,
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

    async def check(self, *, is_start: bool = False) -> float | Idle:
        """Do what is due. Returns the seconds until the next check. The engine's start only stores
        the schedule, and gets the store's errors.
        """
        connection = self._connection.foreground if is_start else self._connection
        ranges = [
            keys.only(schedule_key(self.name)),
            keys.under(keys.LEASES),
            keys.only(schedule_rows.stored_key(self.name)),
        ]
        snapshot = await connection.read(ranges)
        now = time_of(snapshot.now)
        found = next(iter(snapshot.rows[0]), None)
        self._since = now if self._since is None else self._since
        leases = Peers.of(snapshot.rows[1], snapshot.now).leases
        declared = [times for each in leases if (times := declared_by(each, self.name))]
        if self._capacity.is_draining or (declared and declared[-1] != self.times):
            return Idle(1.0)  # in a rolling deploy, the times of the newest engine apply
        row = None if found is None else ScheduleRow.of(found.value)
        if found is None or row is None or (row.times, row.flow) != (self.times, self._flow.name):
            await connection.write(self._definition(found, now))
            return 0.0
        stored_row = next(iter(snapshot.rows[2]), None)
        if (last := schedule_rows.last_in(stored_row) or 0) > (row.last or 0):
            row = replace(row, decided=max(row.decided, last), last=last)
        due = self.times.next_after(row.decided)
        if due is None or due > now or is_start:
            due_s = math.inf if due is None else max(due / SECOND - snapshot.now, 1e-3)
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

    async def _write(self, row: ScheduleRow, expected: int, planned: Plan) -> bool:
        """Store a plan, or its first jobs if they are large. Returns whether it was applied."""
        connection = self._connection
        row_version = self._connection.new_row_version()
        puts, times = await self._job_rows(planned.jobs, row_version)
        row = replace(
            row,
            decided=planned.until if times == planned.jobs else times[-1],
            last=max(times, default=row.last),
            missed=row.missed + planned.missed,
        )
        write = Write(schedule_key(self.name), expected, row_version, row.packed(), puts)
        is_applied = await connection.write(write)
        if puts:
            self._on_created()
        return is_applied

    async def _job_rows(
        self, times: Sequence[int], row_version: int
    ) -> tuple[list[tuple[bytes, bytes]], tuple[int, ...]]:
        """Return the rows of the jobs for the first times, and those times. A job that a client has
        submitted under the id of a time stays as it is.
        """
        connection = self._connection
        size = 0
        jobs = []
        heads = [keys.head(job_id_of(self.name, time)) for time in times]
        taken = await connection.get(heads)
        for at, time in enumerate(times):
            if size > BATCH_BYTES:
                times = times[:at]
                break
            if taken[at] is None:
                # Without the trace of whatever has woken this periodic task.
                job = self._context.copy().run(
                    _job_at, self._schedule, self._flow, time, connection.rng.randbytes(16)
                )
                jobs.append(job)
                size += len(job.given.value)
        return rows_of_jobs(jobs, self._schedule._options, connection, row_version), tuple(times)

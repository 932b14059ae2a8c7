"""The methods of a `DurableEngine` that declare, store, delete and list schedules."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from hashlib import blake2b
from typing import Any, NamedTuple

from holon_actors.durable.client import (
    JobClient,
    NewJob,
    ScheduleInfo,
    check_flow_name,
    check_id,
    new_job,
    read_schedules,
)
from holon_actors.durable.codec import encode_input
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import (
    Head,
    Peers,
    ScheduleRow,
    declared_by,
    job_id_of,
    keys,
    pack,
    schedule_key,
    schedule_rows,
    time_of,
)
from holon_actors.durable.schedules.planning import replacing
from holon_actors.durable.schedules.schedule import Schedule
from holon_actors.durable.schedules.scheduled_jobs import (
    holds_up_schedule,
    warn_if_time_replaces_default,
)
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, FlowInputError
from holon_actors.storage.store import Row, Write
from holon_actors.typed_values.setting_checks import check_integer, require
from holon_actors.util.user_errors import add_note


class _Definition(NamedTuple):
    schedule: schedule_rows.StoredSchedule
    input_row: bytes | None


class _Found(NamedTuple):
    """The rows with the name of a schedule that no running engine declares."""

    now: int
    stored: Row | None
    declared: Row | None  # by an engine that has stopped

    @property
    def declared_keys(self) -> list[bytes]:
        return [] if self.declared is None else [self.declared.key]

    @property
    def last(self) -> int | None:
        """The time of the last job under this name."""
        declared = None if self.declared is None else ScheduleRow.of(self.declared.value).last
        return max(declared or 0, schedule_rows.last_in(self.stored) or 0) or None


class ScheduleClient(JobClient):
    """Manages the schedules of a store."""

    async def put_schedule(self, schedule: Schedule) -> None:
        """Store a schedule, or replace the one with its name. Putting an equal one changes nothing.

        Any engine that has its flow creates a job for each later time, until `delete_schedule`. A
        replacement with the same times keeps those that are due, and one with other times applies
        from now on.

        Raises:
            ConfigError: a running engine declares a schedule with this name.
            FlowInputError: the input is not valid for the flow. If the schedule has only the name
                of its flow, each job fails with this error instead.
            CodecError: the input cannot be serialized, or is larger than 16 MB.
        """
        require("put_schedule(schedule)", schedule, isinstance(schedule, Schedule), "a `Schedule`")
        definition = _definition_of(schedule, self._registry)
        connection = self._jobs.connection
        async with connection.time_limit():
            await _put(connection, definition)

    async def delete_schedule(self, name: str) -> bool:
        """Delete a schedule, and return whether there was one. It creates no job after this has
        returned, and those that it has created continue. It may also be a schedule that engines
        have stopped declaring. Without `overlap`, a new one with its name waits for its last job.

        Raises:
            ConfigError: a running engine declares a schedule with this name.
        """
        check_id("delete_schedule(name)", name)
        connection = self._jobs.connection
        async with connection.time_limit():
            return await _delete(connection, name)

    async def schedules(
        self, most: int | None = None, *, prefix: str = "", after: str | ScheduleInfo | None = None
    ) -> list[ScheduleInfo]:
        """Return the stored schedules and those that an engine has ever declared, sorted by name.

        Args:
            most: the size of a page. By default all are returned.
            prefix: only those whose name starts with this.
            after: the last schedule of the previous page, or its name.
        """
        if most is not None:
            check_integer("schedules(most)", most, 1)
        require("schedules(prefix)", prefix, isinstance(prefix, str), "a string")
        last = after.name if isinstance(after, ScheduleInfo) else after
        require("schedules(after)", last, isinstance(last, str | None), "a schedule or its name")
        return await read_schedules(self._jobs.connection, most, prefix=prefix, after=last)


def _definition_of(schedule: Schedule, registry: Registry) -> _Definition:
    """Check a schedule, and return what to store. Its input is kept as it was given, because the
    version of the flow that runs a job validates it.
    """
    flow, module = schedule.flow, None
    if not isinstance(flow, str):
        try:
            job = new_job("", b"", flow, schedule._input_at(0, flow), name=registry.name_of(flow))
        except FlowInputError as error:
            add_note(
                error, f"The input of schedule {schedule.name!r} is its `input=`, or its time."
            )
            raise
        if not schedule._has_input:
            warn_if_time_replaces_default(schedule.name, flow, registry.warned_schedules)
        flow, module = job.head.flow, job.given.module
        check_flow_name("Schedule(flow)", flow)
    input_row = pack(*encode_input(None, schedule._input)[:2]) if schedule._has_input else None
    times = schedule._times
    stored = schedule_rows.StoredSchedule(
        name=schedule.name,
        flow=flow,
        cron=times.cron,
        every=times.every,
        tz=times.tz,
        decided=0,
        catchup=schedule.catchup,
        overlap=schedule.overlap,
        timeout_s=schedule.timeout,
        key=schedule.key,
        tags=list(schedule.tags),
        input_hash=None if input_row is None else blake2b(input_row, digest_size=16).digest(),
        input_size=len(input_row or b""),
        module=module,
    )
    return _Definition(stored, input_row)


async def _find(connection: StoreConnection, name: str) -> _Found:
    own = [keys.only(schedule_rows.stored_key(name)), keys.only(schedule_key(name))]
    snapshot = await connection.read([*own, keys.under(keys.LEASES)])
    stored, declared, leases = snapshot.rows
    for lease in Peers.of(leases, snapshot.now).leases:
        if declared_by(lease, name):
            raise ConfigError(
                f"the running engine {lease.engine} declares the schedule {name!r}: change it in"
                " that engine's `schedules=`, or use another name"
            )
    return _Found(time_of(snapshot.now), next(iter(stored), None), next(iter(declared), None))


async def _put(connection: StoreConnection, definition: _Definition) -> None:
    new, input_row = definition
    while True:
        found = await _find(connection, new.name)
        guard = found.stored
        old = schedule_rows.schedule_in(guard)
        if old is not None and old.is_defined_as(new):
            return
        if old is None:
            guard = await _reserve(connection, new.name, found)
        if guard is None:
            continue
        changed = replacing(new, old, found.now)
        if old is None:  # the last job of an earlier schedule may be unfinished
            changed = replace(changed, last=found.last)
        key = schedule_rows.input_key(new.name)
        puts = [] if input_row is None else [(key, input_row)]
        deletes = found.declared_keys + ([key] if input_row is None else [])
        row_version = connection.new_row_version()
        if await connection.write(schedule_rows.change(guard, changed, row_version, puts, deletes)):
            return


async def _reserve(connection: StoreConnection, name: str, found: _Found) -> Row | None:
    """Reserve a name, and return its row. Returns None after a conflict, and after a failed commit,
    whose late copy could write the same row version again.
    """
    failed = connection.failed_commits
    row_version = connection.new_row_version()
    write = schedule_rows.reservation(name, found.stored, found.now, row_version, found.last)
    if await connection.write(write) and connection.failed_commits == failed:
        return Row(write.key, write.stamp, write.value or b"")
    return None


async def _delete(connection: StoreConnection, name: str) -> bool:
    while True:
        found = await _find(connection, name)
        row_version = connection.new_row_version()
        if found.stored is not None and schedule_rows.schedule_in(found.stored) is not None:
            write = schedule_rows.deletion(name, found.stored, row_version, found.declared_keys)
        elif found.declared is not None:
            write = Write(found.declared.key, found.declared.stamp, row_version, None)
        else:
            return False
        if found.last is not None and await _is_unfinished(connection, job_id_of(name, found.last)):
            kept = schedule_rows.reservation(name, found.stored, found.now, row_version, found.last)
            deletes = sorted({*kept.deletes, *write.deletes, *found.declared_keys})
            write = kept._replace(deletes=deletes)
        if await connection.write(write):
            return True


async def _is_unfinished(connection: StoreConnection, job_id: str) -> bool:
    (row,) = await connection.get([keys.head(job_id)])
    with suppress(ConfigError):  # engines skip such a job
        return row is not None and holds_up_schedule(Head.of(row.value))
    return False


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
            job_at(each, flows[each], 0, b"")
        except FlowInputError as error:
            add_note(error, f"The input of schedule {each.name!r} is its `input=`, or its time.")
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


def job_at(schedule: Schedule, named: NamedFlow, time: int, nonce: bytes) -> NewJob:
    job_id = job_id_of(schedule.name, time)
    data = schedule._input_at(time, named.flow)
    return new_job(job_id, nonce, named.flow, data, name=named.name)

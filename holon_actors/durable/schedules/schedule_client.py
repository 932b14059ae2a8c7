"""The methods of a `DurableEngine` that declare, store, delete and list schedules.

A schedule is *declared* in the code of an engine, or *stored* by `put_schedule`.

A stored schedule has one row, and all writes for its name are conditional on that row. A
*reservation* is such a row without a schedule. One is written before a new schedule is stored. One
also replaces a deleted schedule whose last job is unfinished: it remembers that job, so that a
later schedule with the same name waits for the job.
"""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from hashlib import blake2b
from itertools import islice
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
from holon_actors.durable.replay import Registry
from holon_actors.durable.schedules.planning import replacing
from holon_actors.durable.schedules.schedule import Schedule
from holon_actors.durable.schedules.scheduled_jobs import (
    holds_up_schedule,
)
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, FlowInputError
from holon_actors.persistence.codec.inputs import encode_input
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import (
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
from holon_actors.storage.store import Row, Write
from holon_actors.typed_values.setting_checks import check_integer, require
from holon_actors.util.user_errors import add_note


class _Definition(NamedTuple):
    schedule: schedule_rows.StoredSchedule
    input_row: bytes | None


class _RowsOfName(NamedTuple):
    """The rows with the name of a schedule that no running engine declares."""

    now: int
    stored: Row | None
    # The row of a schedule that an engine has declared before it stopped.
    declared: Row | None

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
    flow = schedule.flow
    module = None
    if not isinstance(flow, str):
        try:
            job = new_job("", b"", flow, schedule._input_at(0, flow), name=registry.name_of(flow))
        except FlowInputError as error:
            add_note(
                error, f"The input of schedule {schedule.name!r} is its `input=`, or its time."
            )
            raise
        flow = job.head.flow
        module = job.given.module
        check_flow_name("Schedule(flow)", flow)
    input_row = None
    if schedule._has_input:
        encoded = encode_input(None, schedule._input)
        input_row = pack(encoded.data, encoded.digests)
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


async def _find(connection: StoreConnection, name: str) -> _RowsOfName:
    """Return the rows with a name. Raises `ConfigError` if a running engine declares it."""
    ranges = [keys.only(schedule_rows.stored_key(name)), keys.only(schedule_key(name))]
    snapshot = await connection.read([*ranges, keys.under(keys.LEASES)])
    stored, declared, leases = snapshot.rows
    for lease in Peers.of(leases, snapshot.now).leases:
        if declared_by(lease, name):
            raise ConfigError(
                f"the running engine {lease.engine} declares the schedule {name!r}: change it in"
                " that engine's `schedules=`, or use another name"
            )
    stored_row = stored[0] if stored else None
    declared_row = declared[0] if declared else None
    return _RowsOfName(time_of(snapshot.now), stored_row, declared_row)


async def _put(connection: StoreConnection, definition: _Definition) -> None:
    new, input_row = definition
    while True:
        rows = await _find(connection, new.name)
        guard = rows.stored
        old = schedule_rows.schedule_in(guard)
        if old is not None and old.is_defined_as(new):
            return
        if old is None:
            guard = await _reserve(connection, new.name, rows)
        if guard is None:
            continue
        changed = replacing(new, old, rows.now)
        # The last job of an earlier schedule with this name may be unfinished.
        if old is None:
            changed = replace(changed, last=rows.last)
        key = schedule_rows.input_key(new.name)
        puts = []
        deletes = rows.declared_keys
        if input_row is None:
            deletes.append(key)
        else:
            puts.append((key, input_row))
        row_version = connection.new_row_version()
        if await connection.write(schedule_rows.change(guard, changed, row_version, puts, deletes)):
            return


async def _reserve(connection: StoreConnection, name: str, rows: _RowsOfName) -> Row | None:
    """Reserve a name, and return its row. Returns None after a conflict, and after a failed commit,
    whose late copy could write the same row version again.
    """
    failed = connection.failed_commits
    row_version = connection.new_row_version()
    write = schedule_rows.reservation(name, rows.stored, rows.now, row_version, rows.last)
    if await connection.write(write) and connection.failed_commits == failed:
        return Row(write.key, write.stamp, write.value or b"")
    return None


async def _delete(connection: StoreConnection, name: str) -> bool:
    while True:
        rows = await _find(connection, name)
        row_version = connection.new_row_version()
        if rows.stored is not None and schedule_rows.schedule_in(rows.stored) is not None:
            write = schedule_rows.deletion(name, rows.stored, row_version, rows.declared_keys)
        elif rows.declared is not None:
            write = Write(rows.declared.key, rows.declared.stamp, row_version, None)
        else:
            return False
        if rows.last is not None and await _is_unfinished(connection, job_id_of(name, rows.last)):
            reservation = schedule_rows.reservation(
                name, rows.stored, rows.now, row_version, rows.last
            )
            deletes = sorted({*reservation.deletes, *write.deletes, *rows.declared_keys})
            write = reservation._replace(deletes=deletes)
        if await connection.write(write):
            return True


async def _is_unfinished(connection: StoreConnection, job_id: str) -> bool:
    (row,) = await connection.get([keys.head(job_id)])
    # Engines skip a job whose row cannot be read, so it holds up nothing.
    with suppress(ConfigError):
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
    listed = [*schedules] if isinstance(schedules, Iterable) else [schedules]
    are_valid = all(isinstance(schedule, Schedule) for schedule in listed)
    require("DurableEngine(schedules)", schedules, are_valid, "a list of `Schedule` objects")
    flows: dict[Schedule, NamedFlow] = {}
    # Schedules that only name their flow come last, because another schedule may register it.
    ordered = sorted(dict.fromkeys(listed), key=lambda schedule: isinstance(schedule.flow, str))
    for schedule in ordered:
        name = schedule.name
        if any(other.name == name for other in flows):
            raise ConfigError(f"two schedules have the name {name!r}: give one a `name=`")
        named = flows[schedule] = _flow_of(schedule, registry)
        try:
            # The hint `date` takes only midnight, so one time of a schedule may pass by chance.
            for time in islice(schedule._times.after(0), 2):
                job_at(schedule, named, time, b"")
        except FlowInputError as error:
            add_note(
                error,
                f"The input of schedule {name!r} is its `input=`, or its time as a `datetime`. To"
                " keep the flow's defaults, pass input=Args().",
            )
            raise
    return flows


def _flow_of(schedule: Schedule, registry: Registry) -> NamedFlow:
    flow = schedule.flow
    if not isinstance(flow, str):
        return NamedFlow(registry.adopt(flow, schedule.name), flow)
    versions = [entry.flow for entry in registry.catalog if entry.name == flow]
    if not versions:
        raise ConfigError(
            f"schedule {schedule.name!r} is for the flow {flow!r}, which this engine does not have:"
            " add it to `flows`, or store the schedule with `put_schedule`"
        )
    return NamedFlow(flow, versions[-1])


def job_at(schedule: Schedule, named: NamedFlow, time: int, nonce: bytes) -> NewJob:
    """Return the job of a declared schedule for one of its times."""
    job_id = job_id_of(schedule.name, time)
    data = schedule._input_at(time, named.flow)
    return new_job(job_id, nonce, named.flow, data, name=named.name)

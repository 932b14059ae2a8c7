"""What a store reports about its schedules."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import SECOND, Peers, ScheduleRow, declared_by, keys, time_of
from holon_actors.util.wire_names import wire_named

__all__ = ["ScheduleInfo", "read_schedules"]


@wire_named("holon_actors.durable.schedules.stored.ScheduleInfo")
@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """A schedule that an engine has started at some time. Times are Unix timestamps in seconds."""

    name: str
    flow: str
    expression: str  # the cron expression, or a string such as "every 10s"
    tz: str
    last_at: float | None  # the scheduled time of the last job
    last_job: str | None  # its id; the job may have expired
    next_at: float | None  # None if this machine lacks the time zone
    missed: int  # the times that never got a job
    active: bool  # a running engine declares it


async def read_schedules(connection: StoreConnection) -> list[ScheduleInfo]:
    """Return the schedules of a store, by name."""
    snapshot = await connection.read([keys.under(keys.SCHEDULES), keys.under(keys.LEASES)])
    leases = Peers.of(snapshot.rows[1], snapshot.now).leases
    found = []
    for row in (ScheduleRow.of(each.value) for each in snapshot.rows[0]):
        try:
            following = row.times.next_after(max(row.decided, time_of(snapshot.now)))
        except KeyError:
            following = None
        last_at, next_at = (None if at is None else at / SECOND for at in (row.last, following))
        info = ScheduleInfo(
            name=row.name,
            flow=row.flow,
            expression=row.times.expression,
            tz=row.tz,
            last_at=last_at,
            last_job=row.last_job,
            next_at=next_at,
            missed=row.missed,
            active=any(declared_by(lease, row.name) for lease in leases),
        )
        found.append(info)
    return found

"""Lists the schedules of a store.

A schedule is either *declared* in the code of an engine, or *stored* by `put_schedule`. The two
kinds have separate rows, which are read side by side and merged by name.
"""

from dataclasses import dataclass

from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import (
    SECOND,
    Peers,
    ScheduleRow,
    declared_by,
    keys,
    schedule_rows,
    time_of,
)
from holon_actors.storage.store import Range, Snapshot
from holon_actors.util.wire_names import wire_named

# The rows of each kind that one read fetches.
_PAGE = 500
# The key of a schedule keeps this many bytes of a long name.
_PREFIX_BYTES = 64


@wire_named("holon_actors.durable.schedules.stored.ScheduleInfo")
@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """A schedule that is stored, or that an engine has declared at some time. Times are Unix
    timestamps in seconds.
    """

    name: str
    flow: str
    expression: str  # the cron expression, or a string such as "every 10s"
    tz: str
    last_at: float | None  # the scheduled time of the last job
    last_job: str | None  # its id; the job may have expired
    next_at: float | None  # None if this machine lacks the time zone
    missed: int  # the times that never got a job
    active: bool  # a running engine declares it or, if it is stored, has its flow
    stored: bool = False  # by `put_schedule`
    # The key and the tags that the jobs of a stored schedule get.
    key: str | None = None
    tags: tuple[str, ...] = ()


async def read_schedules(
    connection: StoreConnection,
    limit: int | None = None,
    *,
    prefix: str = "",
    after: str | None = None,
) -> list[ScheduleInfo]:
    """Return the schedules of a store by name: those whose name has a prefix, and follows `after`.
    Raises `StoreUnavailable`.
    """
    # `keys.text` ends with a zero byte, which is cut off so that longer names match too.
    key_prefix = keys.text(prefix)[:-1][:_PREFIX_BYTES]
    # A key with a zero byte appended is the first one after that key.
    start = key_prefix if after is None else max(key_prefix, keys.text(after) + b"\x00")
    schedules: list[ScheduleInfo] = []
    while limit is None or len(schedules) < limit:
        page = _PAGE if limit is None else min(limit + 1, _PAGE)
        kinds = (keys.SCHEDULES, schedule_rows.STORED)
        ranges = [Range(kind + start, keys.after(kind + key_prefix), page) for kind in kinds]
        async with connection.time_limit():
            snapshot = await connection.read([*ranges, keys.under(keys.LEASES)])
        # If the page of one kind is full, more rows of that kind may follow. So the two kinds are
        # merged only up to the earliest end of a full page. `key[1:]` is a key without its kind.
        ends = [rows[-1].key[1:] for rows in snapshot.rows[:2] if len(rows) == page]
        infos = _infos_in(snapshot, min(ends, default=None))
        schedules += (info for info in infos if info.name.startswith(prefix))
        if not ends:
            break
        start = min(ends) + b"\x00"
    return schedules[:limit]


def _infos_in(snapshot: Snapshot, last: bytes | None) -> list[ScheduleInfo]:
    """Return the schedules up to a key. If a declared and a stored one have the same name, only the
    one that is in effect is returned.
    """
    declared_rows, stored_rows, leases = snapshot.rows
    peers = Peers.of(leases, snapshot.now)
    flows_of_engines = schedule_rows.firing_since(peers)
    now = time_of(snapshot.now)
    infos = {}
    for row in stored_rows:
        stored = schedule_rows.schedule_in(row)
        if stored is not None:
            infos[row.key[1:]] = _info_of(stored, now, is_active=stored.flow in flows_of_engines)
    for row in declared_rows:
        declared = ScheduleRow.of(row.value)
        is_active = any(declared_by(lease, declared.name) for lease in peers.leases)
        if is_active or row.key[1:] not in infos:
            infos[row.key[1:]] = _info_of(declared, now, is_active=is_active)
    return [infos[key] for key in sorted(infos) if last is None or key <= last]


def _info_of(row: ScheduleRow, now: int, *, is_active: bool) -> ScheduleInfo:
    try:
        following = row.times.next_after(max(row.decided, now))
    except KeyError:  # This machine lacks the time zone.
        following = None
    stored = row if isinstance(row, schedule_rows.StoredSchedule) else None
    return ScheduleInfo(
        name=row.name,
        flow=row.flow,
        expression=row.times.expression,
        tz=row.tz,
        last_at=None if row.last is None else row.last / SECOND,
        last_job=row.last_job,
        next_at=None if following is None else following / SECOND,
        missed=row.missed,
        active=is_active,
        stored=stored is not None,
        key=None if stored is None else stored.key,
        tags=() if stored is None else tuple(stored.tags),
    )

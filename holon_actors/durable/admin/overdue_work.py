"""Finds the stored messages and reminders that are long overdue, also where no host runs."""

from dataclasses import dataclass

from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import EntityHead, FailedWork, Name, entity_layouts, keys, unpack
from holon_actors.storage.store import Range, Row
from holon_actors.stored.queries.entity_queries import types_under

_TIMERS = entity_layouts.timers("")[:1]
# The markers of messages are sorted by key, so the oldest is known only among those that are read.
_MARKERS_MAX = 200


@dataclass(frozen=True, slots=True)
class OverdueWork:
    """A "message" or a "reminder" of one key. `error` is that of the key's last failed attempt."""

    type: str
    key: str
    kind: str
    age_s: float
    error: str | None = None


async def find_overdue_work(connection: StoreConnection, age_min_s: float) -> list[OverdueWork]:
    """Return for each type the work that has been due for longest, if that is over `age_min_s`."""
    overdue = []
    for entity_type in (await types_under(connection, _TIMERS)).values():
        timers = entity_layouts.timers(entity_type)
        markers = entity_layouts.inbox_markers(entity_type)
        ranges = [
            keys.under(markers, _MARKERS_MAX),
            Range(keys.after(markers), keys.after(timers), 1),
        ]
        snapshot = await connection.read(ranges)
        marker_rows, timer_rows = snapshot.rows
        due = [
            (keys.time_of(row.key[len(timers) :]), _key_of(row), "reminder") for row in timer_rows
        ]
        for row in marker_rows:
            sent_at = entity_layouts.find_sent_time(Name(entity_type, _key_of(row)), row.key)
            if sent_at is not None:
                due.append((sent_at, _key_of(row), "message"))
        due_at, key, kind = min(due, default=(snapshot.now, "", ""))
        if snapshot.now - due_at > age_min_s:
            error = await _read_error(connection, Name(entity_type, key))
            overdue.append(OverdueWork(entity_type, key, kind, snapshot.now - due_at, error))
    return overdue


def _key_of(row: Row) -> str:
    key: str = unpack(row.value)[0]
    return key


async def _read_error(connection: StoreConnection, name: Name) -> str | None:
    (row,) = await connection.get([name.head])
    failure = None if row is None else EntityHead.of(row.value).failure
    return FailedWork.of(failure).error if failure else None

"""Reads the pages of a stored actor's history from the store.

The head has the newest number, and another row the number up to which events are removed. So the
kept events are always one run of numbers, although the rows of a long history outlast its removal.
"""

from collections.abc import Sequence
from typing import NamedTuple

from holon_actors.actors.keyed.stored_messages import HistoryPage, ReadHistory
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import EntityHead, Name, keys
from holon_actors.persistence.rows.entity_layouts import read_last_deleted_event
from holon_actors.storage.store import Range, Row
from holon_actors.stored.core.tails import PAGE_BYTES, PAGE_EVENTS

_LAST_ATTEMPTS = 5  # A history may turn over faster than it can be read twice.


class Bounds(NamedTuple):
    """The number of the last event that a key has removed, and that of its newest."""

    removed_until: int
    newest: int

    @staticmethod
    def list_ranges(name: Name) -> list[Range]:
        """Return the two ranges whose rows `decode` takes."""
        return [keys.only(name.head), keys.only(name.last_deleted_event)]

    @classmethod
    def decode(cls, heads: Sequence[Row], removals: Sequence[Row]) -> Bounds:
        """Return what those rows hold. Raises `ConfigError` if one is damaged."""
        removed_until = read_last_deleted_event(removals[0].value) if removals else 0
        newest = EntityHead.of(heads[0].value).events if heads else 0
        return cls(removed_until, newest or removed_until)


async def read_page(connection: StoreConnection, name: Name, request: ReadHistory) -> HistoryPage:
    """Return the page for a request. It starts later than asked if events have been removed."""
    limit = max(1, min(request.limit, PAGE_EVENTS))
    if request.last is None:
        return await _read_behind(connection, name, request.after, limit)
    for _ in range(_LAST_ATTEMPTS):
        snapshot = await connection.read(Bounds.list_ranges(name))
        removed_until, newest = Bounds.decode(*snapshot.rows)
        after = request.after if request.after <= newest else 0
        after = max(after, removed_until, newest - request.last)
        if after == newest:
            return HistoryPage(newest, [], newest)
        page = await _read_behind(connection, name, after, min(limit, newest - after))
        if page.after < newest:  # Otherwise all of these events have just been removed.
            return HistoryPage(page.after, page.events[: newest - page.after], newest)
    events = page.events[: request.last]
    return HistoryPage(page.after, events, page.after + len(events))


async def _read_behind(
    connection: StoreConnection, name: Name, after: int, limit: int
) -> HistoryPage:
    prefix = name.history
    while True:
        events = Range(prefix + keys.number(after + 1), keys.after(prefix), limit)
        heads, removals, rows = (await connection.read([*Bounds.list_ranges(name), events])).rows
        removed_until, newest = Bounds.decode(heads, removals)
        if not rows or removed_until >= newest:
            return HistoryPage(newest, [], newest)
        first = int.from_bytes(rows[0].key[len(prefix) :])
        if first > removed_until:
            return HistoryPage(first - 1, _cut_to_size(rows), newest)
        after = removed_until


def _cut_to_size(rows: Sequence[Row]) -> list[bytes]:
    events = []
    size = 0
    for row in rows:
        events.append(row.value)
        size += len(row.value)
        if size > PAGE_BYTES:
            break
    return events

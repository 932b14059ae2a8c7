"""Reads the pages of a stored actor's history from the store.

Events are numbered from 1, and each has a row. Only the oldest ones are ever removed. One row says
up to which number, and it alone counts, as the rows of a long history are deleted later. The key's
*head* row has the newest number. A page has consecutive events, of which the first has the number
`page.after + 1`.
"""

from collections.abc import Sequence
from typing import NamedTuple

from holon_actors.actors.keyed.stored_messages import HistoryPage, ReadHistory
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import EntityHead, Name, keys
from holon_actors.persistence.rows.entity_layouts import read_last_deleted_event
from holon_actors.storage.store import Range, Row
from holon_actors.stored.core.tails import PAGE_BYTES, PAGE_EVENTS

# A request for the latest events takes two reads, and a busy key may remove them in between.
_LATEST_ATTEMPTS_MAX = 5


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
        # The head has 0 once all events are removed, but their numbers are not used again.
        return cls(removed_until, newest or removed_until)


async def read_page(connection: StoreConnection, name: Name, request: ReadHistory) -> HistoryPage:
    """Return at most `request.limit` of the events whose numbers exceed `request.after`.

    With `request.last`, all but the latest so many are skipped. The page starts later than asked if
    events have been removed. A reader that does not follow stops at the `newest` of its first page.
    """
    limit = max(1, min(request.limit, PAGE_EVENTS))
    if request.last is None:
        return await _read_after(connection, name, request.after, limit)

    for _ in range(_LATEST_ATTEMPTS_MAX):
        snapshot = await connection.read(Bounds.list_ranges(name))
        removed_until, newest = Bounds.decode(*snapshot.rows)
        after = max(removed_until, newest - request.last)
        if request.after <= newest:  # A number that the history has never had skips nothing.
            after = max(after, request.after)
        if after == newest:
            return HistoryPage(after=newest, events=[], newest=newest)
        page = await _read_after(connection, name, after, min(limit, newest - after))
        # Events that were added since the first read would make more than `request.last`.
        wanted_count = newest - page.after
        if wanted_count > 0:
            return HistoryPage(after=page.after, events=page.events[:wanted_count], newest=newest)

    # Each attempt has found its events removed, so the reader gets those that have replaced them.
    events = page.events[: request.last]
    return HistoryPage(after=page.after, events=events, newest=page.after + len(events))


async def _read_after(
    connection: StoreConnection, name: Name, after: int, limit: int
) -> HistoryPage:
    """Return the oldest events that are not removed, and whose numbers exceed `after`."""
    prefix = name.history
    while True:
        event_range = Range(prefix + keys.number(after + 1), keys.after(prefix), limit)
        snapshot = await connection.read([*Bounds.list_ranges(name), event_range])
        heads, removals, event_rows = snapshot.rows
        removed_until, newest = Bounds.decode(heads, removals)
        if not event_rows or removed_until >= newest:
            return HistoryPage(after=newest, events=[], newest=newest)
        first_number = int.from_bytes(event_rows[0].key[len(prefix) :])
        if first_number > removed_until:
            events = _cut_to_size(event_rows)
            return HistoryPage(after=first_number - 1, events=events, newest=newest)
        after = removed_until  # The read has found rows that only wait for their deletion.


def _cut_to_size(rows: Sequence[Row]) -> list[bytes]:
    """Return the events up to the first that exceeds the size, so that a page is never empty."""
    events = []
    size = 0
    for row in rows:
        events.append(row.value)
        size += len(row.value)
        if size > PAGE_BYTES:
            break
    return events

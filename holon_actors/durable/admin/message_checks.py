"""Finds the reminders and waiting messages that the loaded classes cannot read."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Literal

from holon_actors.durable.admin.plain_values import plain_message
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.entities import message_of
from holon_actors.durable.rows import Name, Reminder, Stored, keys
from holon_actors.storage.store import Row

__all__ = ["INBOXES", "Unreadable", "find_unreadable"]

Kind = Literal["message", "reminder"]

INBOXES = Name("", "").inbox[:1]
_REMINDERS = Name("", "").reminders[:1]
_FIRST_PAGE = 16  # rows of up to 16 MB
_PAGE_MAX = 128
_PAGE_BYTES = 16 * 1024 * 1024
_ERRORS_MAX = 5  # for each message class, as an error may quote values that differ in every row
_OTHER_ERRORS = "various other errors"


@dataclass(slots=True)
class Unreadable:
    """The `count` rows of one message class that have the same error. `key_part` is the entity of
    the first, as in its row's key, and `id` is its id, or the name of a reminder.
    """

    message_type: str | None
    error: str
    key_part: bytes
    id: str
    count: int = 0


async def find_unreadable(
    connection: StoreConnection, entity_type: str, entity_class: type, kind: Kind
) -> tuple[int, list[Unreadable]]:
    """Load all messages or reminders of a type as a turn would. Returns their number, and those
    that fail.
    """
    prefix = (INBOXES if kind == "message" else _REMINDERS) + keys.text(entity_type)
    checked = 0
    groups: dict[tuple[str | None, str], Unreadable] = {}
    error_counts = Counter[str | None]()
    async for row in _rows_under(connection, prefix):
        checked += 1
        reminder = Reminder.of(row.value) if kind == "reminder" else None
        stored = Stored.of(row.value) if reminder is None else Stored(reminder.data, reminder.due)
        if (error := _error_of(stored, entity_class)) is None:
            continue
        message_type = plain_message(stored).type
        if (message_type, error) not in groups and error_counts[message_type] >= _ERRORS_MAX:
            error = _OTHER_ERRORS
        if (message_type, error) not in groups:
            error_counts[message_type] += 1
            end = len(keys.with_next_text(row.key, prefix))
            first_id = row.key[end:].hex() if reminder is None else reminder.name
            key_part = row.key[len(prefix) : end]
            groups[message_type, error] = Unreadable(message_type, error, key_part, first_id)
        groups[message_type, error].count += 1
    return checked, list(groups.values())


def _error_of(stored: Stored, entity_class: type) -> str | None:
    try:
        message_of(stored, entity_class)
    except Exception as error:  # noqa: BLE001  # loading runs the user's constructors
        return str(error) or repr(error)
    return None


async def _rows_under(connection: StoreConnection, prefix: bytes) -> AsyncIterator[Row]:
    """Yield the rows under a prefix. The larger the rows of a page, the shorter the next page."""
    page = keys.under(prefix, _FIRST_PAGE)
    while True:
        async with connection.time_limit():
            (rows,) = (await connection.read([page])).rows
        for row in rows:
            yield row
        if len(rows) != page.limit:
            return
        fitting = _PAGE_BYTES // max(len(row.value) for row in rows)
        page = page._replace(start=rows[-1].key + b"\x00", limit=min(max(fitting, 1), _PAGE_MAX))

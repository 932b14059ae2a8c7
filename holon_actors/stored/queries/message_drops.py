"""Turns waiting messages and reminders into dead letters, without the user's classes.

A *dead letter* is a message that its entity has given up, kept for an operator. The write that
drops a message is conditional on the entity's own row, as is the write that commits a handled
message. So a message is either handled or dropped. That row is the entity's *head*.

A drop gives the head a *command version*: one that is a little above the last, where a host chooses
any. From that, a running key knows that its state is untouched, and so keeps its changes.

A `KeyRows` collects changes in memory, and makes one write of them. If that leaves the head empty,
the write also *lists it as deleted*, so that the hosts remove it later.
"""

import asyncio
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from holon_actors.errors import HolonError, Rejected
from holon_actors.persistence.codec import dump_error
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.errors import StoreUnavailable
from holon_actors.persistence.plain_values import Plain, plain_message
from holon_actors.persistence.rows import (
    DEAD_LETTERS,
    DeadLetter,
    EntityHead,
    FailedWork,
    Name,
    Reminder,
    Stored,
    entity_layouts,
    keys,
)
from holon_actors.storage.store import ABSENT, Write
from holon_actors.stored.core import work_failures, work_queue
from holon_actors.stored.core.rows import KeyRows
from holon_actors.util.wire_names import wire_named

_ID = re.compile(r"(?:[0-9a-f]{2}){1,256}")
# How long conflicts with the owner are retried. This must be less than the time limit of a store
# connection.
_CONFLICTS_S = 20.0
_BACKOFF_S = 0.01


@wire_named("holon.durable.MessageNotFound")
class MessageNotFound(HolonError, LookupError):
    """An entity has no such waiting message or reminder. Nothing has been dropped."""


@dataclass(frozen=True, slots=True)
class Dropped:
    """A "message" with its id, or a "reminder" with its name, and the id of its dead letter.
    `next_due` is the next time of a periodic reminder that continues.
    """

    kind: str
    id: str
    message: Plain
    dead_letter: str
    next_due: float | None = None


@dataclass(frozen=True, slots=True)
class _Selection:
    ids: Sequence[str] = ()
    reminders: Sequence[str] = ()
    # If this is set, there is one reminder, and only its occurrence at this time is dropped.
    failed_due: float | None = None


@dataclass(frozen=True, slots=True)
class _Waiting:
    id: str
    # The key of its row.
    key: bytes
    # A packed `Stored`, for its dead letter.
    content: bytes
    reminder: Reminder | None = None


async def drop_messages(
    connection: StoreConnection,
    entity_type: str,
    key: str,
    ids: Sequence[str] = (),
    reminders: Sequence[str] = (),
) -> list[Dropped]:
    """Drop the waiting messages with some ids and the reminders with some names, all or none. A
    periodic reminder is cancelled.

    Without either, drop the message or reminder that has failed, or else the first waiting message.
    A periodic reminder then continues with its next interval.

    Raises `MessageNotFound`, `StoreUnavailable`, and `ConfigError` if the store cannot be used.
    """
    name = Name(entity_type, key)
    async with connection.time_limit():
        # Selected only once, or a retry could drop the successor of a message that was handled.
        selection = _Selection(sorted({*ids}), sorted({*reminders}))
        if not (ids or reminders):
            selection = await _select_first(connection, name)
        until = connection.local_time() + _CONFLICTS_S
        while (dropped := await _try_drop(connection, name, selection)) is None:
            if connection.local_time() >= until:
                reason = f"{name} has changed during every attempt, so nothing was dropped"
                raise StoreUnavailable(connection.store.name, reason)
            await asyncio.sleep(connection.rng.uniform(0, _BACKOFF_S))
        return dropped


async def _select_first(connection: StoreConnection, name: Name) -> _Selection:
    """Select the message or reminder that has failed, or else the first waiting message."""
    ranges = [keys.only(name.head), keys.under(name.reminders), keys.under(name.inbox, 1)]
    heads, reminders, inbox = (await connection.read(ranges)).rows
    failure = EntityHead.of(heads[0].value).failure if heads else None
    failed = FailedWork.of(failure).key if failure else b""
    for row in reminders:
        if row.key == failed:
            reminder = Reminder.of(row.value)
            return _Selection(reminders=[reminder.name], failed_due=reminder.due)
    if not inbox:
        raise MessageNotFound(f"{name} has no waiting message, and no reminder that has failed")
    first = failed if failed.startswith(name.inbox) else inbox[0].key
    return _Selection(ids=[first[len(name.inbox) :].hex()])


async def _try_drop(
    connection: StoreConnection, name: Name, selection: _Selection
) -> list[Dropped] | None:
    """Make one attempt. Returns None if it has to be repeated."""
    rows = [keys.only(_key_of(name, message_id)) for message_id in selection.ids]
    singles = map(keys.only, (name.head, name.deleted_key))
    snapshot = await connection.read([*singles, keys.under(name.reminders), *rows])
    heads, is_listed_as_deleted, reminders, *messages = snapshot.rows
    head = EntityHead.of(heads[0].value) if heads else EntityHead(*name)
    row_version = heads[0].stamp if heads else ABSENT
    stored_reminders = (Reminder.of(row.value) for row in reminders)
    key_rows = KeyRows(
        head, row_version, stored_reminders, connection.new_row_version, connection.now
    )
    work_queue.resume(key_rows)
    try:
        waiting = _find(
            key_rows,
            selection,
            {row.key: row.value for message_rows in messages for row in message_rows},
        )
    except MessageNotFound:
        if heads and head.owner is None and head.is_empty and not is_listed_as_deleted:
            # This deletes the row that `_create_row` has made.
            await connection.write(_remove_head(key_rows.write(), name))
        raise
    if not heads:
        await _create_row(connection, name)
        return None
    dead_letters = [_drop(key_rows, target, connection.ordered(snapshot.now)) for target in waiting]
    # The marker makes the key's host check its inbox, and so notice the drop.
    work_queue.put_inbox_marker(key_rows)
    write = key_rows.write()
    write = write._replace(stamp=entity_layouts.make_command_version(write.expected, write.stamp))
    # A write also returns False if its response was lost, and a host has written since.
    if not await connection.write(write) and not any(await connection.get(dead_letters)):
        return None
    return [_dropped(key_rows, *pair) for pair in zip(waiting, dead_letters, strict=True)]


def _remove_head(write: Write, name: Name) -> Write:
    """Return a write that removes an empty head, in place of listing it as deleted."""
    puts = [(key, value) for key, value in write.puts if key != name.deleted_key]
    return write._replace(value=None, puts=puts, deletes=[*write.deletes, name.deleted_key])


def _key_of(name: Name, message_id: str) -> bytes:
    """Return the key of a message. For a string that is not an id, it is an unused key."""
    if not _ID.fullmatch(message_id):
        return name.inbox
    return name.inbox + bytes.fromhex(message_id)


async def _create_row(connection: StoreConnection, name: Name) -> None:
    """Give an entity a row, unless it has one by now.

    A write that expects no row would not notice a host that has meanwhile handled the message: if
    the message changes nothing, `prune` may have deleted the row again.

    The second write gives the row a version that no late copy of the first write can restore.
    """
    value = EntityHead(*name).packed()
    first = entity_layouts.make_command_version(ABSENT, connection.new_row_version())
    second = entity_layouts.make_command_version(first, connection.new_row_version())
    if await connection.write(Write(name.head, ABSENT, first, value)):
        await connection.write(Write(name.head, first, second, value))


def _find(key_rows: KeyRows, selection: _Selection, rows: dict[bytes, bytes]) -> list[_Waiting]:
    """Return the selected messages and reminders. Raises `MessageNotFound` if one is missing."""
    name = key_rows.name
    waiting = []
    for message_id in selection.ids:
        key = _key_of(name, message_id)
        if key not in rows:
            raise MessageNotFound(
                f"{name} has no waiting message with the id {message_id!r}; it may have been"
                " handled already"
            )
        waiting.append(_Waiting(message_id, key, rows[key]))
    for reminder_name in selection.reminders:
        reminder = key_rows.reminders.get(reminder_name)
        if selection.failed_due is None:
            if reminder is None:
                raise MessageNotFound(f"{name} has no reminder with the name {reminder_name!r}")
            reminder = replace(reminder, every_s=None)  # Only a periodic one has a next time.
        elif reminder is None or reminder.due != selection.failed_due:
            raise MessageNotFound(f"the reminder {reminder_name!r} of {name} no longer waits")
        content = Stored(reminder.data, reminder.due, [*name]).packed()
        waiting.append(_Waiting(reminder_name, key_rows.key_of(reminder_name), content, reminder))
    return waiting


def _drop(key_rows: KeyRows, waiting: _Waiting, now: float) -> bytes:
    """Replace a message or a reminder by its dead letter, and return the key of that."""
    failure = key_rows.head.failure  # `consume` clears this.
    work_queue.consume(key_rows, waiting.key, waiting.reminder, now)
    attempts = 0
    reason = "dropped with `holon entities drop`"
    failed = None if failure is None else FailedWork.of(failure)
    if failed is not None and failed.key == waiting.key:
        attempts = failed.attempts
        reason = f"{reason}, after {failed.error}"
    error = dump_error(Rejected(reason))
    kind = _kind_of(waiting)
    return work_failures.add_dead_letter(
        key_rows, DeadLetter(*key_rows.name, kind, waiting.content, error, attempts, now)
    )


def _kind_of(waiting: _Waiting) -> str:
    return "message" if waiting.reminder is None else "reminder"


def _dropped(key_rows: KeyRows, waiting: _Waiting, dead_letter_key: bytes) -> Dropped:
    # The drop has moved a periodic reminder to its next time, and has removed any other.
    remaining = key_rows.reminders.get(waiting.id) if waiting.reminder else None
    return Dropped(
        kind=_kind_of(waiting),
        id=waiting.id,
        message=plain_message(Stored.of(waiting.content)),
        dead_letter=dead_letter_key[len(DEAD_LETTERS) :].hex(),
        next_due=remaining.due if remaining else None,
    )

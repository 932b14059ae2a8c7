"""Decides whether a key keeps its changes after `holon entities drop` or `prune` has come first.

A command changes the version of the key's head, so the store rejects the key's next write. The new
version proves that only commands have written, and that no failed attempt of the write was applied.
So all else that the key knows of its rows still holds.

The key *takes over* what was dropped, and its rejected write becomes a part of the next one. It
loses the conflict only if it has begun to handle something that was dropped, which would otherwise
both count and be a dead letter.
"""

from collections.abc import Collection

from holon_actors.persistence.rows import Reminder, Work, entity_layouts
from holon_actors.storage.store import ABSENT
from holon_actors.stored.core import work_queue
from holon_actors.stored.core.rows import KeyRows


def has_only_met_commands(rows: KeyRows, expected: int, stored: KeyRows, *, is_sure: bool) -> bool:
    """Return whether only commands have led from the row version `expected` to the rows `stored`.

    The caller compares the states. `is_sure` is False if an attempt of the write has failed.
    """
    if stored.row_version != ABSENT:
        return entity_layouts.is_left_by_commands(expected, stored.row_version)
    assert rows.index_before_sent is not None
    was_prunable = rows.name.deleted_key in rows.index_before_sent
    return is_sure and was_prunable and rows.has_history_of(stored)


def list_read_messages(rows: KeyRows) -> list[bytes]:
    """Return the keys of the messages that a key has read, and that the store should have."""
    page = () if rows.inbox is None else rows.inbox.page
    ended = [work for notes in (rows.sent_notes, rows.notes) if notes for work in notes.ended]
    message_keys = [work.key for work in (*ended, *page) if work.reminder is None]
    message_keys.append(work_queue.get_failed_message_key(rows))
    return [key for key in dict.fromkeys(message_keys) if key]


def take_over_drops(
    rows: KeyRows,
    stored: KeyRows,
    dropped_messages: Collection[bytes],
    running: Work | None,
    *,
    saves_behind: bool,
) -> bool:
    """Plan the rejected write again. Return False if the key loses the conflict instead.

    With `save_every`, losing would cost confirmed changes. A periodic reminder often runs at the
    moment of its drop, so there its last run counts.
    """
    rows.take_back_write(stored)
    assert rows.notes is not None
    begun = list(rows.notes.ended)
    if running is not None and not rows.is_changed_since_write(running.key):
        begun.append(running)
    drops = _find_dropped_reminders(rows, stored)
    for work in begun:
        reminder = work.reminder
        if reminder is None:
            if work.key in dropped_messages:
                return False
        elif not _is_stored(reminder, stored):
            if not saves_behind or reminder.every_s is None:
                return False
            if reminder.name not in stored.reminders:
                drops[reminder.name] = None
    if work_queue.get_failed_message_key(rows) in dropped_messages:
        work_queue.forget_failure(rows)
    if rows.inbox is not None:
        rows.inbox.resume(dropped_messages)
    work_queue.change_reminders(rows, drops)
    return True


def _find_dropped_reminders(rows: KeyRows, stored: KeyRows) -> dict[str, Reminder | None]:
    """Return what commands have made of the reminders that the key has not changed itself."""
    return {
        name: stored.reminders.get(name)
        for name, reminder in rows.reminders.items()
        if not (rows.is_changed_since_write(rows.key_of(name)) or _is_stored(reminder, stored))
    }


def _is_stored(reminder: Reminder, stored: KeyRows) -> bool:
    stored_reminder = stored.reminders.get(reminder.name)
    return stored_reminder is not None and stored_reminder.packed() == reminder.packed()

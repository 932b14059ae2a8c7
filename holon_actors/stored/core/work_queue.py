"""Decides which *work* of a key runs next, and ends it. Work is a stored message or a reminder.

Each function reads the key's rows, or changes them for the next write.

- The *page* is the part of the key's inbox that is in memory.
- A *marker* is a row that announces a message in that inbox, and hosts poll for markers.
- `head.failure` is the work that waits for a retry. It holds up all other work, except that
  messages pass a periodic reminder. `work_failures` sets it.
- A handler derives the ids of its jobs from *seeds*. Their *position* counts the used ones.
- A reminder with `cron` is *parked* after a host has run it that cannot tell its next time.
"""

from collections.abc import Mapping

from holon_actors.persistence.rows import (
    FailedWork,
    Reminder,
    Seeds,
    Stored,
    Work,
    entity_layouts,
    keys,
    pack,
)
from holon_actors.stored.core.reminders import find_successor
from holon_actors.stored.core.rows import KeyRows


def resume(rows: KeyRows) -> None:
    """Repair what an older host or a command has left, in rows that have just been read."""
    has_failure = rows.head.failure is not None
    if has_failure and not (get_failed_message_key(rows) or _find_failed_reminder(rows)):
        forget_failure(rows)
    if rows.has_other_rows:
        _end_parking(rows)
        rows.plan_wake()


# --- which work is next ---


def find_due(rows: KeyRows) -> Work | None:
    """Return the first due work that is in memory.

    Work runs in the order of its times, except that work which has failed comes first.
    Messages do not wait for a periodic reminder, which may fail again in each interval.
    """
    inbox = rows.inbox
    message = inbox.page[0] if inbox is not None and inbox.page else None
    if not rows.reminders and rows.head.failure is None:
        return message
    now = rows.now()
    if rows.head.failure is None:
        reminder = rows.reminders.find_earliest()
        if message and reminder and message.stored.sent_at <= reminder.due:
            return message
    elif FailedWork.of(rows.head.failure).retry_at > now:
        return None if holds_up_messages(rows) else message
    else:
        reminder = _find_failed_reminder(rows)
    if reminder is None or reminder.due > now:
        return message
    stored = Stored(reminder.data, reminder.due, [*rows.name])
    return Work(rows.key_of(reminder.name), stored, reminder)


def find_runnable(rows: KeyRows) -> Work | None:
    """Like `find_due`, but let a reminder wait for a read, which may show earlier messages."""
    work = find_due(rows)
    if work is None or work.reminder is None or rows.head.failure is not None:
        return work
    return None if _is_between_pages(rows) else work


def _is_between_pages(rows: KeyRows) -> bool:
    """Return whether the page is used up, while the store may have further messages."""
    inbox = rows.inbox
    return inbox is not None and not inbox.page and inbox.may_have_unread


def is_current(rows: KeyRows, work: Work) -> bool:
    """Return whether some work has been neither handled, replaced, cancelled nor dropped."""
    if work.reminder is not None:
        return rows.reminders.get(work.reminder.name) is work.reminder
    return rows.inbox is not None and bool(rows.inbox.page) and rows.inbox.page[0] is work


# --- work that has failed ---


def get_failed_message_key(rows: KeyRows) -> bytes:
    """Return the key of the stored message that has failed, or an empty one."""
    if rows.head.failure is None:
        return b""
    key = FailedWork.of(rows.head.failure).key
    return key if key.startswith(rows.name.inbox) else b""


def _find_failed_reminder(rows: KeyRows) -> Reminder | None:
    if rows.head.failure is None or get_failed_message_key(rows):
        return None
    key = FailedWork.of(rows.head.failure).key
    for name, reminder in rows.reminders.items():
        if rows.key_of(name) == key:
            return reminder
    return None


def holds_up_messages(rows: KeyRows) -> bool:
    """Return whether stored messages have to wait for work that has failed."""
    if rows.head.failure is None:
        return False
    reminder = _find_failed_reminder(rows)
    return reminder is None or reminder.every_s is None


def is_held_up(rows: KeyRows) -> bool:
    """Return whether no stored message may run, because of a failure."""
    if rows.head.failure is None or not holds_up_messages(rows):
        return False
    is_retry_due = FailedWork.of(rows.head.failure).retry_at <= rows.now()
    return not (is_retry_due and get_failed_message_key(rows))


def forget_failure(rows: KeyRows) -> None:
    """Let the other work go on, as that which has failed is gone."""
    rows.head.failure = None
    put_inbox_marker(rows)
    rows.plan_wake()


# --- work whose handler has saved a part of its changes ---


def open_seeds(rows: KeyRows, work: Work) -> Seeds | None:
    """Return what the handler of some work derives its jobs from."""
    reminder = work.reminder
    if reminder is None:
        origin = work.stored.seed or work.key
    elif reminder.seed:
        origin = reminder.seed + keys.time(reminder.due)
    else:
        return None
    positions = rows.head.positions
    return Seeds(origin, positions.get(work.key, 0) if positions else 0)


def set_position(rows: KeyRows, key: bytes, position: int) -> None:
    """Have the next run of some work continue behind the values that are stored, or 0."""
    positions = {**(rows.head.positions or {}), key: position}
    rows.head.positions = {other: count for other, count in positions.items() if count} or None


def has_saved_changes(rows: KeyRows, key: bytes) -> bool:
    """Return whether the handler of a message has saved changes, and has not ended."""
    return key in (rows.head.saved_messages or ())


def mark_saved_changes(rows: KeyRows, key: bytes, *, has_saved: bool) -> None:
    """Set what `has_saved_changes` returns."""
    other_keys = [other for other in rows.head.saved_messages or () if other != key]
    rows.head.saved_messages = [*other_keys, key] if has_saved else other_keys or None
    rows.touch()


# --- the end of work ---


def end_work(rows: KeyRows, work: Work) -> None:
    """Remove a stored message or a reminder. A periodic one goes on with its next interval."""
    if not is_current(rows, work):
        return
    notes = rows.open_notes()
    if not rows.is_changed_since_write(work.key):
        notes.ended.append(work)
    if work.reminder is None:
        rows.open_inbox().end_first()
    consume(rows, work.key, work.reminder, rows.now())
    forget_crashes_if_idle(rows, has_ended_message=work.reminder is None)


def consume(rows: KeyRows, key: bytes, reminder: Reminder | None, now: float) -> None:
    """Remove a stored message or a reminder, or set a periodic one to its next time."""
    had_failed = rows.head.failure is not None and FailedWork.of(rows.head.failure).key == key
    if had_failed:
        rows.head.failure = None
    if reminder is None:
        if rows.head.positions:
            set_position(rows, key, 0)
        if rows.head.saved_messages:
            mark_saved_changes(rows, key, has_saved=False)
        rows.put(key, None)
        rows.put(entity_layouts.marker_of(rows.name, key), None)
    else:
        _set_reminder(rows, reminder.name, find_successor(reminder, now))
    # The markers of the messages that waited behind the failed one were deleted. This
    # host may not get to handle all of these messages, so they need a new marker.
    if had_failed:
        put_inbox_marker(rows)
    if had_failed or reminder is not None:
        rows.plan_wake()


def forget_crashes_if_idle(rows: KeyRows, *, has_ended_message: bool = False) -> None:
    """Take the counted crashes back once nothing is due.

    The end of a page counts as idle. Before a read, the harmful message may be unknown.
    """
    if not rows.head.crashes or find_due(rows) is not None:
        return
    if has_ended_message or not _is_between_pages(rows):
        rows.forget_crashes()


# --- reminders and markers ---


def change_reminders(rows: KeyRows, changes: Mapping[str, Reminder | None]) -> None:
    """Set some reminders, or cancel them by None."""
    rows.note_other_rows()
    for name, reminder in changes.items():
        _set_reminder(rows, name, reminder)
    rows.plan_wake()
    forget_crashes_if_idle(rows)


def _set_reminder(rows: KeyRows, name: str, reminder: Reminder | None) -> None:
    """Add or replace a reminder, or cancel it if `reminder` is None."""
    key = rows.key_of(name)
    before = rows.reminders.get(name)
    if before is not None and before.cron is not None:
        rows.put(rows.name.cron_time(before), None)
    if reminder is not None:
        if reminder.cron is not None:
            rows.put(rows.name.cron_time(reminder), pack(rows.name.key, name))
        rows.reminders.add(reminder)
    elif rows.reminders.pop(name, None) is None:
        return
    rows.put(key, None if reminder is None else reminder.packed())
    if rows.head.positions:
        set_position(rows, key, 0)
    if rows.head.failure is not None and FailedWork.of(rows.head.failure).key == key:
        rows.head.failure = None
        # The messages that have waited behind the failed reminder need a marker again.
        put_inbox_marker(rows)


def _end_parking(rows: KeyRows) -> None:
    """Give each parked reminder the time that follows its last run."""
    for parked in [reminder for reminder in rows.reminders.values() if reminder.is_parked]:
        reminder = parked.follow_cron(parked.cron_due)
        if not reminder.is_parked:
            _set_reminder(rows, parked.name, reminder)


def put_inbox_marker(rows: KeyRows) -> None:
    """Have a host look into the key's inbox."""
    key = entity_layouts.inbox_markers(rows.name.type) + rows.draw_suffix()
    rows.put(key, pack(rows.name.key))


def delete_served_markers(rows: KeyRows, *, is_held_up: bool) -> bool:
    """Delete the markers that stand for no one message, once they are of no further use.

    Return False if there are none. If a command has left such a marker, the store rejects the
    write, which shows its drop.
    """
    inbox = rows.open_inbox()
    served_markers = inbox.take_served_markers(is_held_up=is_held_up)
    surplus_markers = inbox.take_surplus_markers()
    if surplus_markers:
        put_inbox_marker(rows)
    for marker in (*served_markers, *surplus_markers):
        rows.put(marker, None)
    return bool(served_markers or surplus_markers)

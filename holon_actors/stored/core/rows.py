"""The rows of one stored actor, which are those of an entity without an owner.

The key's own row is its *head*. Unlike an entity's, it is never removed: a late copy of the write
that has created it would create it again. The head of a deleted key is empty, and is listed in an
index row, so that commands can leave it out of their counts and prune it.

*Work* is a stored message or a reminder. Work whose handler kills the process is found as for
entities. The first late work after a load counts a crash in advance, which is taken back once
nothing is due. After repeated crashes the key is a *suspect*: all its work runs alone, and is
*blamed* in advance too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from holon_actors.persistence.rows import (
    FULL_WRITE_BYTES,
    RETRY_DELAYS_S,
    EntityHead,
    FailedWork,
    KeyBuffer,
    Name,
    Reminder,
    Stored,
    Submitted,
    Work,
    keys,
    pack,
)
from holon_actors.storage.store import TableRow, Write
from holon_actors.stored.core.inbox import Inbox
from holon_actors.stored.core.tails import PAGE_EVENTS

if TYPE_CHECKING:
    from holon_actors.flows.retrying import RetryWait
    from holon_actors.stored.writes.new_effects import Effects

# Work that is this late may have been begun by a host that has crashed since.
_SUSPICIOUS_DELAY_S = 5.0


@dataclass(slots=True)
class WriteNotes:
    """What a host has to know of a write, once the store has applied or rejected it."""

    # The work that ends in the write. A reminder that the same write has set is left out.
    ended: list[Work] = field(default_factory=list)
    recipients: dict[Name, None] = field(default_factory=dict)
    message_count: int = 0
    jobs: list[tuple[bytes, bytes]] = field(default_factory=list)  # The rows of the outbox.
    newest_event: int | None = None  # This is None if the history stays as it is.
    events: list[bytes] = field(default_factory=list)  # The last has the number `newest_event`.
    leaves_garbage: bool = False  # It marks rows that are to be deleted in the background.

    def extend(self, later: WriteNotes) -> None:
        """Add the notes of a later write, which becomes a part of this one."""
        self.ended += later.ended
        self.recipients |= later.recipients
        self.message_count += later.message_count
        self.jobs += later.jobs
        self.leaves_garbage |= later.leaves_garbage
        if later.newest_event is not None:
            is_unbroken = later.newest_event - len(later.events) == self.newest_event
            self.events = self.events + later.events if is_unbroken else later.events
            self.newest_event = later.newest_event


class KeyRows(KeyBuffer):
    """A key's rows after all checkpoints so far. `now` returns the time of the store's clock."""

    keeps_empty_head = True

    # Most keys never have any of these, so they take no memory.
    inbox: Inbox | None = None
    notes: WriteNotes | None = None  # These are of the next write.
    sent_notes: WriteNotes | None = None  # These are of the write in flight.
    _has_counted_crash = False

    def __init__(
        self,
        head: EntityHead,
        row_version: int,
        reminders: Iterable[Reminder],
        new_row_version: Callable[[], int],
        now: Callable[[], float],
        last_deleted_event: int = 0,
    ) -> None:
        self._now = now
        super().__init__(head, row_version, reminders, new_row_version, last_deleted_event)
        # Whether this object has had, read or written any other row than those of the state.
        self.has_other_rows = head.wake_at is not None
        # The rows of the write in flight without its index rows, and the index rows before it.
        self.sent: tuple[dict[bytes, bytes | None], dict[bytes, bytes]] | None = None
        if head.failure is not None and not self._has_failed_work():
            self.forget_failure()
        if self.has_other_rows:
            self._plan_wake()

    def write(self, permit: bytes = b"", row: TableRow | None = None) -> Write:
        """Return the write for all changes so far, and assume that it will be applied."""
        head = self.head
        head.owner = head.wanted = None
        self.sent = (self._rows, self._indexed)
        if self.notes is not None:
            self.sent_notes = self.notes
            self.notes = None
        if not head.version and head.is_empty:
            # The index row gets the version of the head, and the time of its latest write.
            self._indexed = dict(self._indexed)
            self._indexed.pop(self.name.deleted_key, None)
        return super().write(permit, row)

    def take_sent_notes(self) -> WriteNotes | None:
        """Return the notes of the write in flight, once."""
        notes = self.sent_notes
        self.sent_notes = None
        return notes

    def note_other_rows(self) -> None:
        """Note that the key uses further rows than those of its state."""
        self.has_other_rows = True

    def put_entries(
        self, table_id: int, rows: Iterable[tuple[int, bytes | None]], count_max: int, size_max: int
    ) -> None:
        """Put or delete rows of a table, by their numbers. They are slower to write than their
        bytes suggest, so `count_max` of them fill a write, and so do `size_max` bytes.
        """
        prefix = self.name.entries(table_id)
        count = size = 0
        for number, row in rows:
            row_key = prefix + keys.number(number)
            if row_key not in self._rows:
                count += 1
                size += len(row or b"")
            self.put(row_key, row)
        self.has_other_rows = True
        self.unwritten_bytes += int(max(count / count_max, size / size_max) * FULL_WRITE_BYTES)

    def touch(self) -> None:
        """Have the head written, although it has not changed."""
        self.is_changed = True

    def end_erasure(self) -> None:
        """Note that the store has nothing left to erase."""
        self.must_erase = False

    def _index_ownerless_head(self) -> dict[bytes, bytes]:
        return {self.name.deleted_key: pack(self.head.key, self._now())}

    def _open_notes(self) -> WriteNotes:
        self.has_other_rows = True
        if self.notes is None:
            self.notes = WriteNotes()
        return self.notes

    def note_garbage(self) -> None:
        """Note that the next write marks rows that are to be deleted in the background."""
        self._open_notes().leaves_garbage = True

    # --- messages, jobs and events of the key's handlers ---

    def apply_effects(self, effects: Effects, erased_count: int | None, keep: int | None) -> None:
        """Add the effects of a checkpoint to the next write.

        `erased_count` is the number of its events that came before a `delete`, if there was one.
        `keep` is the class's `keep_events`.
        """
        notes = self._open_notes()
        now = self._now()
        for to, data, version, trace, seed in effects.messages:
            message = Stored(data, now, [*self.name], version=version, trace=trace, seed=seed)
            message.is_from_stored_actor = not effects.is_of_entity
            self.send(to, message, now)
            notes.recipients[to] = None
        notes.message_count += len(effects.messages)
        for job in effects.jobs:
            submitted = Submitted(job.head.packed(), job.given.packed(), [*self.name])
            notes.jobs.append((self.submit(submitted, now), submitted.packed()))
        if effects.events or erased_count is not None:
            self._change_history(notes, effects.events, erased_count, keep)

    @property
    def last_event(self) -> int:
        """The number of the newest event, even if that has been removed."""
        return self.head.events or self._last_deleted_event

    def _change_history(
        self, notes: WriteNotes, events: list[bytes], erased_count: int | None, keep: int | None
    ) -> None:
        for data in events:
            self.add_event(data)
        newest = notes.newest_event = self.head.events or self._last_deleted_event
        notes.events += events
        if erased_count is not None:
            self.remove_events(newest - len(events) + erased_count)
        if keep is not None:
            self.remove_events(newest - keep)
            # A follower that keeps up gets these from the tail, even if the store never has them.
            del notes.events[: -max(keep, len(events), PAGE_EVENTS)]
        if erased_count is not None or keep is not None:
            notes.leaves_garbage |= self.name.deleted_history in self._rows

    # --- work ---

    def open_inbox(self) -> Inbox:
        """Return the key's inbox."""
        if self.inbox is None:
            self.inbox = Inbox(self.name)
            self.has_other_rows = True  # Another writer may handle what this one has read.
        return self.inbox

    def find_due(self) -> Work | None:
        """Return the first due work that is in memory."""
        inbox = self.inbox
        message = inbox.page[0] if inbox is not None and inbox.page else None
        if not self.reminders and self.head.failure is None:
            return message
        return self.find_work(message, self._now())

    def find_runnable(self) -> Work | None:
        """Like `find_due`, but let a reminder wait for a read, which may show earlier messages."""
        work = self.find_due()
        if work is None or work.reminder is None or self.head.failure is not None:
            return work
        return None if self._is_between_pages else work

    @property
    def _is_between_pages(self) -> bool:
        inbox = self.inbox
        return inbox is not None and not inbox.page and inbox.may_have_unread

    def count_due(self) -> int:
        """Return the number of reminders whose time has come."""
        now = self._now()
        return sum(reminder.due <= now for reminder in self.reminders.values())

    def is_current(self, work: Work) -> bool:
        """Return whether some work has been neither handled, replaced, cancelled nor dropped."""
        if work.reminder is not None:
            return self.reminders.get(work.reminder.name) is work.reminder
        return self.inbox is not None and bool(self.inbox.page) and self.inbox.page[0] is work

    def end_work(self, work: Work) -> None:
        """Remove a stored message or a reminder. A periodic one goes on with its next interval."""
        if not self.is_current(work):
            return
        notes = self._open_notes()
        if work.key not in self._rows:
            notes.ended.append(work)
        if work.reminder is None:
            self.open_inbox().end_first()
        self.consume(work.key, work.reminder, self._now())
        self._forget_crashes_if_idle(has_ended_message=work.reminder is None)

    def change_reminders(self, changes: Mapping[str, Reminder | None]) -> None:
        """Set some reminders, or cancel them by None."""
        self.has_other_rows = True
        for name, reminder in changes.items():
            self._set_reminder(name, reminder)
        self._plan_wake()
        self._forget_crashes_if_idle()

    # --- failures ---

    @property
    def failed_message_key(self) -> bytes:
        """The key of the stored message that has failed, or an empty one."""
        if self.head.failure is None:
            return b""
        key = FailedWork.of(self.head.failure).key
        return key if key.startswith(self.name.inbox) else b""

    @property
    def is_held_up(self) -> bool:
        """True while no stored message may run, because of a failure."""
        if self.head.failure is None or not self.holds_up_messages:
            return False
        is_retry_due = FailedWork.of(self.head.failure).retry_at <= self._now()
        return not (is_retry_due and self.failed_message_key)

    def _has_failed_work(self) -> bool:
        assert self.head.failure is not None
        failed_key = FailedWork.of(self.head.failure).key
        return bool(self.failed_message_key) or failed_key in map(self.key_of, self.reminders)

    def forget_failure(self) -> None:
        """Let the other work go on, as that which has failed is gone."""
        self.head.failure = None
        self.put_inbox_marker()
        self._plan_wake()

    def plan_retry(self, work: Work, error: str, latest: float, asked: RetryWait | None) -> bool:
        """Count a failed attempt. Return False if it was the last, which changes nothing."""
        has_retry = self.fail(work.key, error, latest, asked)
        self._forget_crashes_if_idle()
        return has_retry

    def allow_further_retry(self) -> None:
        """Let the next failure have the longest delay, and not be the last."""
        if self.head.failure is not None:
            failed = FailedWork.of(self.head.failure)
            attempts = min(failed.attempts, len(RETRY_DELAYS_S) - 1)
            self.head.failure = [*failed._replace(attempts=attempts)]

    def plan_early_retry(self, work: Work, error: str, latest: float) -> None:
        """Count a failed attempt as the first, so that it has the shortest delay."""
        self.head.failure = None
        self.plan_retry(work, error, latest, None)

    def end_as_dead_letter(self, work: Work, error: bytes, attempts: int) -> None:
        """Make a dead letter of some work, and end it."""
        self.give_up(work, error, attempts, self._now())
        self.end_work(work)

    def end_as_poison(self, work: Work, error: bytes, crashes: int) -> None:
        """Make a dead letter of work whose handler keeps killing its hosts."""
        last_run = self.mark_as_poison(work)
        self.end_as_dead_letter(work, error, crashes)
        if last_run.reminder is not None:
            self.consume(last_run.key, last_run.reminder, self._now())

    # --- handlers that kill the process ---

    def count_crash_if_late(self, work: Work, takeover_at: float) -> bool:
        """Count a crash in advance if the due work is late. Return True if that is new.

        Work is also late if it was due before the last takeover, however quick that was.
        """
        failure = self.head.failure
        is_retry = failure is not None and self.count_failures(work.key)
        due_at = FailedWork.of(failure).retry_at if failure and is_retry else work.stored.sent_at
        is_late = due_at <= max(self._now() - _SUSPICIOUS_DELAY_S, takeover_at)
        if self._has_counted_crash or not is_late:
            return False
        self._has_counted_crash = True
        self.head.crashes += 1
        self.is_changed = True
        return True

    def _forget_crashes_if_idle(self, *, has_ended_message: bool = False) -> None:
        """The end of a page counts as idle. Before a read, the harmful message may be unknown."""
        if not self.head.crashes or self.find_due() is not None:
            return
        if has_ended_message or not self._is_between_pages:
            self._has_counted_crash = False
            self.head.crashes = 0
            self.blame(b"", 0)

    # --- a rejected write: see `commands` ---

    def is_changed_since_write(self, row_key: bytes) -> bool:
        """Return whether the next write puts or deletes a row."""
        return row_key in self._rows

    def has_history_of(self, other: KeyRows) -> bool:
        """Return whether other rows have removed no event that these still count."""
        return other._last_deleted_event <= self._last_deleted_event

    def take_back_write(self, stored: KeyRows) -> None:
        """Make the rejected write a part of the next one, which then expects the rows `stored`."""
        assert self.sent is not None
        sent_rows, _ = self.sent
        notes = self.sent_notes or WriteNotes()
        if self.notes is not None:
            # No command can have dropped a reminder that only the rejected write has set.
            self.notes.ended = [work for work in self.notes.ended if work.key not in sent_rows]
            notes.extend(self.notes)
        self.notes = notes
        self.sent = self.sent_notes = None
        self._rows = sent_rows | self._rows
        self._indexed = stored._indexed
        self.row_version = stored.row_version
        self.is_changed = True

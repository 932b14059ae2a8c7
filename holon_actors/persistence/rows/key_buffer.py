"""The rows that an entity and a stored actor both have, and the changes for their next write.

The key's own row is its *head*. Each write is conditional on the head's row version, so it fails if
another host has written since. *Index rows* follow from the head, such as a timer row at the time
when the key next has work.

*Work* is a stored message or a reminder. `head.failure` is the work that waits for a retry, and
holds up all other work, except that messages pass a periodic reminder. A *marker* is a row that
announces a message in the key's inbox, and hosts poll for markers. The *outbox* has the jobs that
are submitted, and are still to be created.

The module does no I/O and reads no clock.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from heapq import heapify, heappop, heappush
from math import floor
from typing import TYPE_CHECKING, ClassVar, Literal, NamedTuple

from holon_actors.persistence.rows import entity_layouts, keys
from holon_actors.persistence.rows.entity_layouts import (
    DeadLetter,
    EntityHead,
    FailedWork,
    Name,
    Reminder,
    SendId,
    Stored,
    Submitted,
    UsedId,
)
from holon_actors.persistence.rows.layouts import pack
from holon_actors.persistence.rows.seeds import Seeds
from holon_actors.storage.store import ABSENT, TableRow, Write

if TYPE_CHECKING:
    from holon_actors.flows.retrying import RetryWait

# The delays between the five attempts of a stored message or a reminder: five minutes in all.
RETRY_DELAYS_S = (5.0, 25.0, 90.0, 180.0)
# A state with more bytes gets a row of its own, so that callers who look up the owner in the head
# need not read it.
_INLINE_MAX = 1_024
_DEFAULT_RETENTION_S = 7 * 86_400
# A key whose next write has so many bytes takes no message. A statement of PostgreSQL has up to
# 1 GB, which leaves room for the effects of one more handler.
FULL_WRITE_BYTES = 256 << 20


class Work(NamedTuple):
    """A stored message or a reminder, with the key of its row."""

    key: bytes
    stored: Stored
    reminder: Reminder | None = None

    @property
    def kind(self) -> Literal["message", "reminder"]:
        """The word for it in logs, spans and dead letters."""
        return "message" if self.reminder is None else "reminder"


class KeyBuffer:
    """The rows of a key as they will be after its next write. `new_row_version` returns random
    numbers.
    """

    keeps_empty_head: ClassVar[bool]  # Whether a head stays that has neither content nor an owner.

    def __init__(
        self,
        head: EntityHead,
        row_version: int,
        reminders: Iterable[Reminder],
        new_row_version: Callable[[], int],
        last_deleted_event: int = 0,
    ) -> None:
        self.head = head
        self.name = Name(head.type, head.key)
        # The version of the head after the last write.
        self.row_version = row_version
        self.reminders = {reminder.name: reminder for reminder in reminders}
        # A heap of (time, sequence number, reminder). The entries of replaced or cancelled
        # reminders stay until they reach the top.
        self._times: list[tuple[float, int, Reminder]] = []
        self._time_count = 0  # the next sequence number
        self._index_times()
        self.is_changed = False  # whether there is anything for the next write
        self.unwritten_bytes = 0  # The rows for the next write have at most this size.
        # A `delete` waits for `stored.writes.erasure`, which has to come before the next write.
        self.must_erase = False
        self._key = self.name.head
        self._new_row_version = new_row_version
        # The rows for the next write, by key. None deletes a row.
        self._rows: dict[bytes, bytes | None] = {}
        # The number of the last event that has been removed, or 0.
        self._last_deleted_event = last_deleted_event
        # The index rows that the store has after the last write.
        self._indexed = {} if row_version == ABSENT else self._index_rows()

    def put(self, key: bytes, value: bytes | None) -> None:
        """Put a row, or delete it if `value` is None."""
        self._rows[key] = value
        self.unwritten_bytes += len(value or b"")
        self.is_changed = True

    def set_state(self, data: bytes, version: int) -> None:
        """Replace the state. Version 0 stands for none."""
        head = self.head
        is_large = len(data) > _INLINE_MAX
        was_large = head.version and not head.state
        if is_large:
            self.put(self.name.large_state, data)
        elif was_large:
            self.put(self.name.large_state, None)
        head.state = b"" if is_large else data
        head.version = version
        self.is_changed = True

    # --- messages, jobs and events ---

    def send(self, to: Name, message: Stored, now: float) -> None:
        """Put a message into another key's inbox, behind the earlier ones of this key."""
        head = self.head
        head.sent_at = message.sent_at = max(now, head.sent_at + keys.TICK_S)
        for key, value in entity_layouts.delivery(to, message, self._unique()):
            self.put(key, value)

    def submit(self, job: Submitted, now: float) -> bytes:
        """Put a job into the outbox, and return the key of its row."""
        head = self.head
        head.sent_at = max(now, head.sent_at + keys.TICK_S)
        key = entity_layouts.OUTBOX + keys.time(head.sent_at) + self._unique()
        self.put(key, job.packed())
        return key

    def add_event(self, data: bytes) -> None:
        """Append an event to the history."""
        head = self.head
        head.events = (head.events or self._last_deleted_event) + 1
        self.put(self.name.history + keys.number(head.events), data)

    def remove_events(self, last: int) -> None:
        """Remove the events up to a number. Later events continue the numbers, or a reader who
        follows the history would miss some.
        """
        name = self.name
        numbers = range(self._last_deleted_event + 1, last + 1)
        if not numbers:
            return
        prefix = name.history
        if len(numbers) > entity_layouts.CLEARED_EVENTS_MAX:
            # So many rows are only marked. `hosting.cleanup` deletes them in the background.
            end = prefix + keys.number(last + 1)
            self._rows = {
                key: value
                for key, value in self._rows.items()
                if value is None or not prefix <= key < end
            }
            self.put(name.deleted_history, pack(*name, last))
        else:
            for number in numbers:
                key = prefix + keys.number(number)
                is_unwritten = self._rows.pop(key, None) is not None
                if not is_unwritten:
                    self.put(key, None)
        self.put(name.last_deleted_event, pack(last))
        self._last_deleted_event = last
        if last == self.head.events:
            self.head.events = 0

    def erase(self, erase_row: Callable[[bytes, bytes], bytes | None]) -> None:
        """Note a `delete`. `erase_row` returns the new value of a row, or None to keep it."""
        self.must_erase = True
        prefixes = (self.name.ids, entity_layouts.DEAD_LETTERS)
        for key, value in self._rows.items():
            if value is not None and key.startswith(prefixes):
                self._rows[key] = erase_row(key, value) or value

    # --- the ids of stored messages ---

    def cancel_sender_expiry(self, send_id: SendId) -> None:
        """Remove the expiry that a message's sender has given to its id."""
        if send_id.expires_at is not None:
            id_key = self.name.id_key(send_id.id)
            self.put(entity_layouts.id_expiry(id_key, send_id.expires_at), None)

    def take_over_id(self, message: Stored, *, is_applied: bool) -> tuple[bytes, UsedId, float]:
        """Take the id of a message that has ended over from its sender.

        Return the key and the value of the id's row, and the time until which the sender wants it
        kept. The caller puts that row.
        """
        assert message.id is not None
        send_id = SendId(*message.id)
        self.cancel_sender_expiry(send_id)
        used = UsedId(send_id.digest, None, send_id.job, is_applied, message.wire_digest)
        used.request_digest = message.request_digest
        until = send_id.expires_at or 0.0
        # A sender that has the default retention leaves the choice to the host.
        is_default = round(until - message.sent_at) == _DEFAULT_RETENTION_S
        return self.name.id_key(send_id.id), used, 0.0 if is_default else until

    # --- stored messages and reminders ---

    def put_inbox_marker(self) -> None:
        """Have a host look into the key's inbox."""
        key = entity_layouts.inbox_markers(self.name.type) + self._unique()
        self.put(key, pack(self.name.key))

    def _unique(self) -> bytes:
        return keys.number(self._new_row_version())

    def key_of(self, reminder_name: str) -> bytes:
        """Return the key of a reminder's row."""
        return self.name.reminders + keys.text(reminder_name)

    def find_work(self, message: Work | None, now: float) -> Work | None:
        """Return the work that is next, if it is due. `message` is the first of the inbox.

        Work runs in the order of its times, except that work which has failed comes first.
        Messages do not wait for a periodic reminder, which may fail again in each interval.
        """
        reminder = self.first_reminder()
        failed_key = None
        if self.head.failure is not None:
            failed = FailedWork.of(self.head.failure)
            failed_key = failed.key
            if failed.retry_at > now:
                return None if self.holds_up_messages else message
        if reminder is not None and reminder.due <= now:
            key = self.key_of(reminder.name)
            if failed_key is None:
                is_next = message is None or reminder.due < message.stored.sent_at
            else:
                is_next = failed_key == key
            if is_next:
                return Work(key, Stored(reminder.data, reminder.due, [*self.name]), reminder)
        return message

    @property
    def holds_up_messages(self) -> bool:
        """True while stored messages have to wait for work that has failed."""
        if self.head.failure is None:
            return False
        if not FailedWork.of(self.head.failure).key.startswith(self.name.reminders):
            return True
        reminder = self.first_reminder()
        return reminder is None or reminder.every_s is None

    def count_failures(self, key: bytes) -> int:
        """Return how many attempts of a message or a reminder have failed."""
        failed = None if self.head.failure is None else FailedWork.of(self.head.failure)
        return failed.attempts if failed is not None and failed.key == key else 0

    def open_seeds(self, work: Work) -> Seeds | None:
        """Return what the handler of some work derives its jobs from."""
        reminder = work.reminder
        if reminder is None:
            origin = work.stored.seed or work.key
        elif reminder.seed:
            origin = reminder.seed + keys.time(reminder.due)
        else:
            return None
        positions = self.head.positions
        return Seeds(origin, positions.get(work.key, 0) if positions else 0)

    def set_position(self, key: bytes, position: int) -> None:
        """Have the next run of some work continue behind the values that are stored, or 0."""
        positions = {**(self.head.positions or {}), key: position}
        self.head.positions = {key: count for key, count in positions.items() if count} or None

    def has_saved_changes(self, key: bytes) -> bool:
        """Return whether the handler of a message has saved changes, and has not ended."""
        return key in (self.head.saved_messages or ())

    def mark_saved_changes(self, key: bytes, *, has_saved: bool) -> None:
        """Set what `has_saved_changes` returns."""
        other_keys = [other for other in self.head.saved_messages or () if other != key]
        self.head.saved_messages = [*other_keys, key] if has_saved else other_keys or None
        self.is_changed = True

    def first_reminder(self) -> Reminder | None:
        """Return the reminder that has failed, or else the one that is due first."""
        if self.head.failure:
            failed_key = FailedWork.of(self.head.failure).key
            if failed_key.startswith(self.name.reminders):
                reminders = self.reminders.values()
                return next(
                    reminder for reminder in reminders if self.key_of(reminder.name) == failed_key
                )
        return self._earliest()

    def _earliest(self) -> Reminder | None:
        """Return the reminder that is due first, and drop outdated entries from the top of the
        heap.
        """
        while self._times:
            _, _, reminder = self._times[0]
            if self.reminders.get(reminder.name) is reminder:
                return reminder
            heappop(self._times)
        return None

    def _index_times(self) -> None:
        """Build the heap anew, without the entries of replaced or cancelled reminders."""
        self._times = [
            (reminder.due, number, reminder)
            for number, reminder in enumerate(self.reminders.values())
        ]
        self._time_count = len(self._times)
        heapify(self._times)

    def _set_reminder(self, name: str, reminder: Reminder | None) -> None:
        """Add or replace a reminder, or cancel it if `reminder` is None."""
        key = self.key_of(name)
        if reminder is not None:
            if len(self._times) > 2 * len(self.reminders) + 16:
                self._index_times()
            self.reminders[name] = reminder
            heappush(self._times, (reminder.due, self._time_count, reminder))
            self._time_count += 1
        elif self.reminders.pop(name, None) is None:
            return
        self.put(key, None if reminder is None else reminder.packed())
        if self.head.positions:
            self.set_position(key, 0)
        if self.head.failure is not None and FailedWork.of(self.head.failure).key == key:
            self.head.failure = None
            # The messages that have waited behind the failed reminder need a marker again.
            self.put_inbox_marker()

    def consume(self, key: bytes, reminder: Reminder | None, now: float) -> None:
        """Remove a stored message or a reminder, or set a periodic one to its next time."""
        had_failed = self.head.failure is not None and FailedWork.of(self.head.failure).key == key
        if had_failed:
            self.head.failure = None
        if reminder is None:
            if self.head.positions:
                self.set_position(key, 0)
            if self.head.saved_messages:
                self.mark_saved_changes(key, has_saved=False)
            self.put(key, None)
            self.put(entity_layouts.marker_of(self.name, key), None)
        elif reminder.every_s is None:
            self._set_reminder(reminder.name, None)
        else:
            # A smaller step would not change a time, or would overflow the count.
            step_s = max(reminder.every_s, 1e-6)
            intervals = floor((now - reminder.due) / step_s) + 1
            due = reminder.due + max(intervals, 1) * step_s
            self._set_reminder(reminder.name, replace(reminder, due=due))
        # The markers of the messages that waited behind the failed one were deleted. This
        # activation may not get to handle all of these messages, so they need a new marker.
        if had_failed:
            self.put_inbox_marker()
        if had_failed or reminder is not None:
            self._plan_wake()

    def fail(self, key: bytes, error: str, latest: float, asked: RetryWait | None) -> bool:
        """Count a failed attempt. Return False if it was the last, which changes nothing."""
        attempts = 1 + self.count_failures(key)
        if attempts > len(RETRY_DELAYS_S):
            return False
        delay_s = RETRY_DELAYS_S[attempts - 1] if asked is None else asked.seconds_from(latest)
        self.head.failure = [*FailedWork(key, attempts, latest + delay_s, error)]
        self.is_changed = True
        self._plan_wake()
        return True

    def give_up(self, work: Work, error: bytes, attempts: int, now: float) -> None:
        """Make a dead letter of some work. The caller ends the work by `consume`."""
        stored = replace(work.stored, seed=b"")  # A replay may follow a part that was saved.
        if stored.id is not None:  # The id gets a new expiry if the dead letter is replayed.
            stored = replace(stored, id=[*SendId(*stored.id)._replace(expires_at=None)])
        content = stored.packed()
        self.add_dead_letter(DeadLetter(*self.name, work.kind, content, error, attempts, now))

    def mark_as_poison(self, work: Work) -> Work:
        """Note that some work keeps crashing its hosts, and return it as it is to be given up."""
        self.blame(work.key, 0)
        if work.reminder is None:
            return work
        # A periodic reminder ends, or it would crash hosts again in each interval.
        return work._replace(reminder=replace(work.reminder, every_s=None))

    def count_blames(self, key: bytes) -> int:
        """Return the number of crashes during which a message or a reminder has run alone."""
        if self.head.blamed is None:
            return 0
        blamed_key, blames, *_ = self.head.blamed
        return blames if blamed_key == key else 0

    def blame(self, key: bytes, blames: int) -> None:
        """Set the number of crashes during which a message or a reminder has run alone."""
        self.head.blamed = [key, blames] if blames else None
        self.is_changed = True

    def add_dead_letter(self, dead_letter: DeadLetter) -> None:
        """Store a dead letter."""
        self.put(
            entity_layouts.DEAD_LETTERS + keys.time(dead_letter.at) + self._unique(),
            dead_letter.packed(),
        )

    def _plan_wake(self) -> None:
        """Set the time at which the key next has work: a retry, or else a reminder."""
        head = self.head
        first = self._earliest()
        if head.failure is not None:
            head.wake_at = FailedWork.of(head.failure).retry_at
        else:
            head.wake_at = None if first is None else first.due

    # --- writing ---

    def _index_rows(self) -> dict[bytes, bytes]:
        """Return the index rows that the store should have for the current head."""
        head = self.head
        if head.wake_at is not None:
            # A little later, so that the rounding of the key cannot make it early.
            due = keys.time(max(head.wake_at, 0) + keys.TICK_S)
            return {entity_layouts.timers(head.type) + due + keys.text(head.key): pack(head.key)}
        if head.version or not head.is_empty:
            return {}
        if head.owner is None:
            return self._index_ownerless_head()
        # This row lets an entity without state be deleted if its owner dies.
        key = self.name.under(entity_layouts.EMPTY_HEADS + keys.text(head.owner))
        return {key: pack(*self.name)}

    def _index_ownerless_head(self) -> dict[bytes, bytes]:
        """Return the index rows of a head that has neither content nor an owner."""
        return {}

    def write(self, permit: bytes = b"", row: TableRow | None = None) -> Write:
        """Return the write for all changes so far, and assume that it will be applied."""
        head = self.head
        rows = self._rows
        self._rows = {}
        self.unwritten_bytes = 0
        before = self._indexed
        self._indexed = self._index_rows()
        if before != self._indexed:
            rows = rows | {key: None for key in before if key not in self._indexed}
            rows.update({key: value for key, value in self._indexed.items() if key not in before})
        self.is_changed = False
        expected = self.row_version
        self.row_version = self._new_row_version()
        is_removed = head.owner is None and not self.keeps_empty_head and head.is_empty
        value = None if is_removed else head.packed()
        puts = [(key, value) for key, value in rows.items() if value is not None]
        deletes = [key for key, value in rows.items() if value is None]
        return Write(
            self._key, expected, self.row_version, value, puts, deletes, (), (), permit, row
        )

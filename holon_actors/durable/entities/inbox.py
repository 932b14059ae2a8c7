"""Hands an entity its stored messages and reminders, in the order of their times."""

from __future__ import annotations

import logging
from collections import deque
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.message import DeadLetterSuppression
from holon_actors.durable.codec import dump_error, error_text, values
from holon_actors.durable.entities.entity import JobUpdate
from holon_actors.durable.entities.turns import Handled, Outcome
from holon_actors.durable.rows import DeadLetter, Reminder, Stored, keys
from holon_actors.errors import Rejected
from holon_actors.storage.store import Row

if TYPE_CHECKING:
    from holon_actors.durable.entities.activation import Activation

__all__ = ["CheckInbox", "Inbox", "message_of"]

_PAGE = 64  # after so many turns, asks get theirs
_PAGE_S = 1.0  # or after this time
_BACKLOG_S = 10.0  # for which the messages that an activation finds come before all asks

_log = logging.getLogger("holon_actors.durable")


class CheckInbox(DeadLetterSuppression):
    """Stored messages or reminders may be due."""


def message_of(stored: Stored) -> Any:
    """Return the message in a row of an inbox. Raises `CodecError`."""
    if stored.update is None:
        return values.load(stored.data)
    job_id, status, error = stored.update
    return JobUpdate(
        job_id, status, values.load_as(stored.data, Any) if stored.data else None, error
    )


class Inbox:
    """The stored messages and the reminders of one activation."""

    def __init__(self, activation: Activation) -> None:
        self.is_busy = False  # a check is in the mailbox, or is running
        self._activation = activation
        self._markers: dict[bytes, None] = {}  # deleted once all that they announce is handled
        self._has_backlog = False

    def check_backlog_first(self) -> None:
        """Have the messages that were stored before the activation handled before asks."""
        self._has_backlog = True
        self.check_soon()

    def check_soon(self, key: bytes | None = None) -> None:
        """Have the inbox checked. `key` is that of an inbox marker, which announces a message."""
        if key is not None:
            self._markers[key] = None
        if not self.is_busy and not self._activation.is_closing:
            self.is_busy = True
            self._activation.tell(CheckInbox())

    async def handle_some(self) -> None:
        """Handle one page, and come back for the next one behind the asks that wait."""
        if self._has_backlog:
            self._has_backlog = False
            until = self._activation.host.connection.local_time() + _BACKLOG_S
            has_more = await self.handle_all(until)
        else:
            has_more, _ = await self._handle_page()
        self.is_busy = False
        if has_more or self._markers:
            self.check_soon()

    async def handle_all(self, until: float = inf) -> bool:
        """Handle the messages that are stored now, unless one fails and waits for its retry.
        Returns whether there may be later ones.

        It returns early at the local time `until`, and if the entity is to be released and no ask
        waits.
        """
        activation = self._activation
        started: float | None = None
        while True:
            has_more, (now, reached) = await self._handle_page()
            started = started or now
            if not has_more or reached > started + 1.0:  # times of senders may be a little ahead
                return has_more
            is_awaited = activation.has_asks or not activation.is_closing
            if not is_awaited or activation.host.connection.local_time() >= until:
                return True

    async def _handle_page(self) -> tuple[bool, tuple[float, float]]:
        """Returns whether there may be more, the store's time, and that of the last message."""
        activation = self._activation
        buffer = activation.buffer
        host = activation.host
        if not await activation.commits.durable():  # or the read would find handled messages
            self._markers.clear()
            return False, (0.0, 0.0)
        markers = list(self._markers)
        failure = buffer.head.failure
        ranges = [keys.only(buffer.name.head), keys.under(buffer.name.inbox, _PAGE)]
        if failure is not None and failure[0].startswith(buffer.name.inbox):
            ranges.append(keys.only(failure[0]))
        snapshot = await host.reads.read(*ranges)
        (heads, page, *failed) = snapshot.rows
        now = snapshot.now
        reached = 0.0
        if not activation.commits.confirm(heads):  # it may not know the reminder that is due
            return False, (now, reached)
        first = [row for rows in failed for row in rows]
        rows = deque([*first, *(row for row in page if row not in first)])
        has_more = True
        until = host.connection.local_time() + _PAGE_S
        for _ in range(_PAGE):
            due = self._next(rows, now)
            if due is None:
                has_more = len(page) == _PAGE and buffer.head.failure is None
                break
            if reached and host.connection.local_time() >= until:
                break
            if not await activation.ready_for_turn():
                return False, (now, reached)
            reached = due[1].sent_at
            await self._handle(*due, now)
        if not has_more:
            for key in markers:
                del self._markers[key]
                buffer.put(key, None)
        activation.commits.flush_soon()
        return has_more, (now, reached)

    def _next(self, rows: deque[Row], now: float) -> tuple[bytes, Stored, Reminder | None] | None:
        """Take the message or the reminder that is next, if it is due."""
        buffer = self._activation.buffer
        failure = buffer.head.failure
        reminder = buffer.first_reminder()
        if failure is not None and failure[2] > now:
            return None
        stored = Stored.of(rows[0].value) if rows else None
        if reminder is not None and reminder.due <= now:
            key = buffer.key_of(reminder.name)
            is_first = stored is None or reminder.due < stored.sent_at
            if is_first if failure is None else failure[0] == key:
                return key, Stored(reminder.data, reminder.due, [*buffer.name]), reminder
        return None if stored is None else (rows.popleft().key, stored, None)

    async def _handle(
        self, key: bytes, stored: Stored, reminder: Reminder | None, now: float
    ) -> None:
        activation = self._activation
        buffer = activation.buffer
        turns = activation.turns
        host = activation.host
        activation.used_at = host.touch(activation)
        outcome: Any = None if turns.is_started else await turns.start()
        if outcome is None:
            outcome = turns.handle(partial(message_of, stored), stored.sender, has_caller=False)
        if not isinstance(outcome, Outcome):
            outcome = await outcome
        if isinstance(outcome, Handled):
            buffer.consume(key, reminder, now)
            activation.apply(outcome)
        else:
            self._fail(key, stored, reminder, outcome)
        activation.commits.flush_soon()

    def _fail(
        self, key: bytes, stored: Stored, reminder: Reminder | None, error: Exception
    ) -> None:
        buffer = self._activation.buffer
        host = self._activation.host
        data = dump_error(error)
        kind = "message" if reminder is None else "reminder"
        host.counts[buffer.name.type, "failed"] += 1
        is_final = isinstance(error, Rejected)
        attempts = buffer.fail(key, error_text(data), host.connection.due_in(0), is_final=is_final)
        if attempts is None:
            _log.warning(
                "%s: a stored %s has failed, and is retried", buffer.name, kind, exc_info=error
            )
            return
        now = host.connection.now()
        buffer.consume(key, reminder, now)
        buffer.add_dead_letter(DeadLetter(*buffer.name, kind, stored.packed(), data, attempts, now))
        host.dead_letters[buffer.name.type] += 1
        _log.error("%s: a stored %s is now a dead letter: %r", buffer.name, kind, error_text(data))

"""A partition that a member has: its records on their way from the topic to the flow."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import Any

from holon_actors.integrations.consuming.source import Message, Settled, exact_key
from holon_actors.integrations.kafka.letters import texts_of
from holon_actors.integrations.kafka.progress import PartitionProgress
from holon_actors.integrations.kafka.transactions import PartitionTransactions


@dataclass(slots=True, eq=False)
class Partition:
    """A partition, from its assignment until it goes to another member.

    The first records wait in `due` until their attempts are committed: if they end the process, the
    next owner has to know.
    """

    name: Any  # as aiokafka has it
    progress: PartitionProgress
    transactions: PartitionTransactions | None
    buffer: deque[Any] = field(default_factory=deque)  # records that no member has read
    due: list[Message] = field(default_factory=list)
    is_retry: bool = False  # of the retry topic
    is_leaving: bool = False
    saved: tuple[int, str] = (-1, "")  # the offset and metadata that the broker has
    gap_ends_at: int | None = None  # the records between the buffer and this offset are deleted
    # By offset: what a topic has rejected and waits for a retry, and all that is not written yet.
    held: dict[int, Settled] = field(default_factory=dict)
    halted_by: dict[int, Message] = field(default_factory=dict)
    # Only with transactions:
    uncommitted: dict[int, Settled] = field(default_factory=dict)
    in_doubt: tuple[int, str] | None = None  # a commit whose outcome is unknown
    retry_at: float = 0.0
    is_taken: bool = False  # another member has committed

    def add(self, records: list[Any]) -> None:
        """Take in records that were read."""
        if finished := self.progress.finished:
            records = [each for each in records if each.offset not in finished]
        if not self.is_leaving:
            self.buffer.extend(records)

    def to_commit(self, *, attempts: bool) -> tuple[int, str] | None:
        """See `PartitionProgress`."""
        if self.gap_ends_at is not None and not self.buffer and not self.is_leaving:
            self.progress.skip_to(self.gap_ends_at)
            self.gap_ends_at = None
        return self.progress.to_commit(attempts=attempts, is_last=self.is_leaving)

    def committed(self, offset: int, metadata: str) -> None:
        """Take in what was committed."""
        self.saved, self.in_doubt = (offset, metadata), None
        self.progress.committed(offset, metadata)

    def reopen(self, offset: int) -> None:
        """Take in that a record is not done after all, as its result was rejected."""
        self.progress.reopen(offset, {at: each.message for at, each in self.uncommitted.items()})

    def waits_for_key(self, record: Any) -> bool:
        """Return whether the result of an earlier record with the same key is not written yet."""
        earlier = (each.key for offset, each in self.halted_by.items() if offset < record.offset)
        return record.key is not None and record.key in earlier

    @property
    def is_blocked(self) -> bool:
        """Whether results cannot be written at the moment, so that no more should be read."""
        return bool(self.halted_by) or self.in_doubt is not None

    @property
    def is_waiting(self) -> bool:
        """Whether this starts carefully, and can go on after a commit."""
        return self.progress.is_careful and bool(self.buffer or self.due)

    def has_suspect(self, slots: int) -> bool:
        """Return whether the next record may have ended several processes, and could start now."""
        if not self.buffer:
            return False
        offset = self.buffer[0].offset
        return self.progress.is_suspect(offset) and self.progress.may_start(offset, slots)

    def start_carefully(self, slots: int) -> None:
        """Count an attempt for each record that may start. If the flow may run only once, that is
        left until the record has its key and a slot.
        """
        while self.buffer and self.progress.may_start(self.buffer[0].offset, slots):
            message = self._message()
            message.has_started = message.is_counted = not self.progress.stays_careful
            self.due.append(message)

    def take_due(self) -> list[Message]:
        """Remove and return the messages whose attempts are committed."""
        due, self.due = self.due, []
        return due

    def take_all(self) -> list[Message]:
        """Remove and return all messages."""
        return [self._message() for _ in range(len(self.buffer))]

    def leave(self) -> None:
        """Start no more records."""
        self.is_leaving = True
        self.buffer.clear()
        for message in self.take_due():
            message.has_started = False

    def _message(self) -> Message:
        record = self.buffer.popleft()
        texts = texts_of(record.headers) if record.headers else {}
        message = Message(
            source=self.name,
            place=f"partition {record.partition}, offset {record.offset}",
            content=record.value,
            origin=(self, record),
            key=record.key,
            headers=texts,
            exact_key=exact_key(texts, record.headers) if texts else None,
            is_replay=self.is_retry,
            timestamp_ms=record.timestamp if (record.timestamp or 0) >= 0 else None,
        )
        self.progress.add(record.offset, message)
        return message

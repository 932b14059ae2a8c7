"""Describes what the writes to a store mean for the application, for the reports of tests.

A job's own row is its *head*, and its *records* are the rows of its steps and waits. Both are
written many times, so only a change of their status is reported.
"""

from collections.abc import Iterator
from typing import Literal, NamedTuple

from holon_actors.durable.testing.timeline import short_name
from holon_actors.persistence.codec import error_text
from holon_actors.persistence.rows import DEAD_LETTERS, DeadLetter, Head, JobRecord, Name, keys
from holon_actors.storage.store import Write

_JOBS = keys.job("")[:-1]


def is_job_head(key: bytes) -> bool:
    """Return whether a key is that of a job's own row."""
    return key.startswith(_JOBS) and key == keys.with_next_text(key, _JOBS) + b"h"


def dead_letters_in(write: Write) -> Iterator[tuple[str, str]]:
    """Yield the entity and a description of each dead letter that a write stores."""
    for key, value in write.puts:
        if key.startswith(DEAD_LETTERS):
            dead_letter = DeadLetter.of(value)
            entity = Name(dead_letter.type, dead_letter.key)
            error = error_text(dead_letter.error)
            yield entity.trace_label, f"the {dead_letter.kind} is now a dead letter: {error}"


class Change(NamedTuple):
    """Something that has happened to a job or an entity, which is the `subject`."""

    kind: Literal["job", "step", "error"]
    subject: str
    text: str


class Changes:
    """Follows the writes that one store applies."""

    def __init__(self) -> None:
        # The text that was last reported, by a job's nonce and the key of its head or record.
        self._reported: dict[tuple[bytes, bytes], str] = {}

    def of(self, write: Write) -> Iterator[Change]:
        """Yield what an applied write has changed. Raises an error for a row in another format."""
        for entity, text in dead_letters_in(write):
            yield Change("error", entity, text)
        for key, value in ((write.key, write.value), *write.puts):
            if value is not None and is_job_head(key):
                yield from self._of_job(Head.of(value), write)

    def _of_job(self, head: Head, write: Write) -> Iterator[Change]:
        subject = f"job {short_name(head.id)}"
        records_prefix = keys.records(head.id)
        for key, value in write.puts:
            if key.startswith(records_prefix):
                record = JobRecord.of(value)
                text = _status_text(record.name, record.status, record.error)
                if self._is_new(head, key, text):
                    yield Change("step", subject, text)
        text = _status_text(head.flow, head.status, head.error)
        if self._is_new(head, keys.head(head.id), text):
            yield Change("job", subject, text)

    def _is_new(self, head: Head, key: bytes, text: str) -> bool:
        """Remember the text of a row, and return whether it differs from the last one."""
        last_text = self._reported.get((head.nonce, key))
        self._reported[head.nonce, key] = text
        return text != last_text


def _status_text(name: str, status: str, error: str | None) -> str:
    if status == "failed":
        return f"{name} has failed: {error}"
    if status == "paused":
        return f"{name} is paused: {error}"
    return f"{name} is {status}"

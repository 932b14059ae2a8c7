"""Tells Celery's worker how far earlier owners have got with the job of a task. No I/O.

It reads the records of the two steps in `task_flows.py`, which Holon's worker would replay.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from holon_actors.integrations.celery.messages import ATTEMPT_STEP, Outcome, TaskMessage
from holon_actors.persistence.codec import values

if TYPE_CHECKING:
    from holon_actors.durable.client import JobRecord


class Position(NamedTuple):
    """Where a job continues."""

    message: TaskMessage  # That of the latest attempt, which may be a retry.
    may_have_run: bool = False  # True if that attempt has started, and has not returned.
    outcome: Outcome | None = None  # This is set if only the end of the job was not written.


def position_after(records: Iterable[JobRecord], first_message: TaskMessage) -> Position:
    """Return the position of a job with these records."""
    position = Position(first_message)
    for record in records:
        if record.kind == "step" and record.status == "done":
            outcome: Outcome = values.load(record.data)
            if outcome.next_message is None:
                position = Position(position.message, outcome=outcome)
            else:
                position = Position(outcome.next_message)
        elif record.name == ATTEMPT_STEP:
            position = Position(position.message, record.may_have_run or record.status == "failed")
    return position

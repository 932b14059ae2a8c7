"""Keeps the records of a long `retry` from growing with its attempts.

The first attempts keep their records. The backoff after them has the number of failures as its
result, and each later attempt has a scope of its own. When such an attempt has failed and its
backoff is over, its records are deleted and that number is raised, as in an iteration of a loop. So
a replay runs the first attempts and the last one.

An engine of 0.2.0 finds the records of the last attempt by their names and inputs.
"""

from __future__ import annotations

from collections.abc import Iterator
from sys import _getframe
from types import FrameType
from typing import Any

from holon_transports.errors import CodecError

from holon_actors.durable.codec import input_digest
from holon_actors.durable.replay.calls import LATE_ATTEMPT, Call, Place
from holon_actors.durable.replay.tasks import current_job_task, suspended_frames
from holon_actors.flows import Flow
from holon_actors.flows.requirements import stages_of

__all__ = ["ATTEMPTS_KEPT", "LateAttempts"]

ATTEMPTS_KEPT = 4


class LateAttempts:
    """The attempts of one call of a `retry` that follow `backoff`. `place` is that of the first."""

    def __init__(self, place: Place, backoff: Call, flow: Flow[Any, Any], value: Any) -> None:
        assert place.attempts is not None
        assert backoff.record is not None
        self._first = self._current = place
        self._attempts = place.attempts
        self._backoff = backoff.record
        self._flow = flow
        self._value = value
        self._kept = {record.key: record for record in place.attempts.take_records()}
        self._tasks: set[object] = set()
        self._functions = [
            stage.body.wrapped_function
            for stage in stages_of(flow)
            if stage.meta.durable and not stage.body.parts
        ]
        self._digest = self._digest_of_input()
        # A replay skips what a deleted attempt has done to the variables of the job.
        self._may_drop = not any(map(_is_defined_by_job, self._functions))

    def place_after(self, failed: int) -> Place:
        """Return the place of the attempt that follows a number of failures."""
        first = self._first
        self._current = first._replace(
            salt=self._backoff.key,
            late_attempt=f"{first.late_attempt}{LATE_ATTEMPT}{self._backoff.seq}.{failed}",
            task_sets=(*first.task_sets, self._tasks),
        )
        return self._current

    async def drop_failed(self, failed: int) -> Place:
        """Delete the records of the failed attempts, unless a replay needs them. Returns the place
        of the next attempt.
        """
        self._may_drop = self._may_drop and self._digest_of_input() == self._digest
        if self._tasks or not self._may_drop:
            return self._current
        program = self._first.program
        backoff = self._backoff
        records = self._attempts.take_records()
        counted_by = {record: self._kept.get(record.key) for record in records}
        await program.result_of(
            program.request("loop", backoff.name, subject=counted_by, value=failed, record=backoff)
        )
        self._attempts.forget(records)
        for watch in self._first.watches:
            watch.forget_discarded(program.replay.records)
        return self.place_after(failed)

    def _digest_of_input(self) -> bytes | None:
        """Return what shows whether a durable function changes the input of the retry."""
        try:
            return input_digest(self._flow, self._value) if self._functions else None
        except CodecError:
            return None


def _is_defined_by_job(function: Any) -> bool:
    """Return whether a function can use the variables of one that the job is running."""
    if not getattr(function, "__closure__", None):
        return False
    name: str = function.__qualname__
    return any(name.startswith(f"{frame.f_code.co_qualname}.<locals>.") for frame in _callers())


def _callers() -> Iterator[FrameType]:
    """Yield the frames of the running task, and of the tasks above it."""
    running, *above = (task.get_coro() for task in current_job_task().lineage())
    frame: FrameType | None = _getframe()
    while frame is not None and frame.f_code is not getattr(running, "FIRST_FRAME", None):
        yield frame
        frame = frame.f_back
    for watched in above:
        yield from suspended_frames(getattr(watched, "work", None))

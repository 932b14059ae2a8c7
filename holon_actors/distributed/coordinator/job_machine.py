"""The job table as the state of a Raft group."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Any, TypeVar

from holon_actors.distributed.consensus import NewerFormat, StateMachine
from holon_actors.distributed.consensus.machines import StateMismatch
from holon_actors.distributed.coordinator.job_table import JobTable
from holon_actors.distributed.coordinator.stored_jobs import StoredJob, StoredJobs
from holon_actors.distributed.packed import Packed, size_of

__all__ = ["JobMachine"]

_NAME, _VERSION = "holon.jobs", 2_000  # see `format_numbers.py` for the next one
_GROUP_BYTES = 1 << 20
_ITEM_BYTES = 2_000  # what takes as long as a message itself

T = TypeVar("T")


class JobMachine(StateMachine):
    """Changes the job table by commands, which are `Change` messages.

    Snapshots and logs are read by later releases. Jobs and messages may gain fields at their end,
    with defaults; whatever else changes needs a new format.
    """

    def __init__(self) -> None:
        self.table = JobTable()

    def apply(self, command: Any) -> bool:
        """Take in a change. Returns whether it counts."""
        return self.table.apply(command)

    def query(self, request: Any) -> None:
        """Answer once the state is as new as the call."""

    def snapshot_parts(self) -> Iterable[Any]:
        """Return each job, as it is now."""
        head = {"format": f"{_NAME}/{_VERSION}", "epoch": self.table.epoch}
        return _parts(head, self.table.jobs.copies())

    def restore_parts(self, parts: Iterator[Any]) -> Iterator[None]:
        """Replace all jobs. Raises `StateMismatch`, with a `NewerFormat` as its cause if a later
        release has made the snapshot.
        """
        head = next(parts, None)
        form = head.get("format") if isinstance(head, dict) else type(head).__name__
        name, _, number = str(form).partition("/")
        if not isinstance(head, dict) or name != _NAME or int(number) > _VERSION:
            newer = NewerFormat(str(form), f"{_NAME}/{_VERSION}") if name == _NAME else None
            raise StateMismatch("the job table", f"its format is {form!r}") from newer
        jobs = self.table.jobs = StoredJobs()
        self.table.epoch = head["epoch"]
        for part in parts:
            if isinstance(part, list):
                job = StoredJob.from_parts(part)
                jobs[job.opened.id] = job
                if job.finished_at is not None:
                    jobs.note_finished(job.opened.id)
            else:
                job.input += part["input"]
                job.results += part["results"]
            yield


def _parts(head: dict[str, Any], jobs: Iterable[StoredJob]) -> Iterator[Any]:
    """Yield each job, and after it its input and its results, which may be large."""
    yield head
    for job in jobs:
        yield replace(job, input=[], results=[]).parts()
        for pieces in _in_groups(job.input, lambda piece: piece.value):
            yield {"input": pieces, "results": []}
        for results in _in_groups(job.results, lambda each: each.results):
            yield {"input": [], "results": results}


def _in_groups(items: list[T], value_of: Callable[[T], Packed | None]) -> Iterator[list[T]]:
    """Split messages into groups that can be packed in a short time."""
    group: list[T] = []
    size = 0
    for item in items:
        value = value_of(item)
        group.append(item)
        size += _ITEM_BYTES + (0 if value is None else size_of(value))
        if size >= _GROUP_BYTES:
            yield group
            group, size = [], 0
    if group:
        yield group

"""Remembers what lost workers had, for as long as they may return.

A worker that is cut off looks dead, so a *death* is counted for each of its tasks. If the same
worker returns, those deaths are taken back. An *assignment* is a batch of tasks while one worker
has it, and a *span* is a range of task numbers.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field

from holon_actors.distributed.scheduling.job_tasks import JobTasks
from holon_actors.distributed.scheduling.spans import Span
from holon_actors.distributed.scheduling.worker import Assignment

# A worker has this many seconds to return, and keeps its tasks running for as long.
RETURN_S = 30.0


@dataclass(slots=True, kw_only=True)
class Absence:
    """The loss of one worker."""

    identity: Hashable  # Unlike the worker's name, this differs after a restart.
    address: Hashable = None  # Where the worker ran. No two workers run there at the same time.
    lost_at: float
    has_stalled: bool  # Nothing shows that its process has exited.
    # A task may have caused the loss by blocking the worker, and would do so at each new start.
    may_have_blocked: bool = False
    assignments: list[Assignment] = field(default_factory=list)  # those that may be repeated


class Absences:
    """The workers that were lost within the last `RETURN_S` seconds."""

    def __init__(self) -> None:
        self._by_identity: dict[Hashable, Absence] = {}

    def add(self, absence: Absence) -> None:
        """Remember a loss, if it has counted any deaths."""
        if absence.assignments:
            self._by_identity[absence.identity] = absence

    def take(self, identity: Hashable) -> Absence | None:
        """Remove and return the absence of a worker that has returned, or None."""
        return self._by_identity.pop(identity, None)

    def note_successor(self, address: Hashable) -> None:
        """Stop waiting for the workers that were lost at an address, as another runs there now."""
        for absence in self._by_identity.values():
            if absence.address == address:
                absence.has_stalled = False

    def expire(self, now: float) -> None:
        """Forget the workers whose time to return is over."""
        for absence in list(self._by_identity.values()):
            if now - absence.lost_at >= RETURN_S:
                del self._by_identity[absence.identity]

    def may_take_back(self, job: JobTasks, span: Span) -> bool:
        """Return whether a stalled worker had any of these tasks."""
        for absence in self._by_identity.values():
            if not absence.has_stalled:
                continue
            for assignment in absence.assignments:
                if assignment.job is job and assignment.left.common(*span):
                    return True
        return False

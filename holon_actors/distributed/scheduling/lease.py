"""Tasks that a worker has for the moment."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from holon_actors.distributed.scheduling.spans import Span, Spans

if TYPE_CHECKING:
    from holon_actors.distributed.scheduling.job_tasks import JobTasks
    from holon_actors.distributed.scheduling.worker import WorkerLoad

__all__ = ["QUICK_S", "SLOT", "Lease", "weight_of"]

SLOT = 64  # the weight of a batch that fills a slot
QUICK_S = 0.2  # of batches: with longer ones, what waits at a worker could run elsewhere
_AHEAD_S = 0.01  # of tiny batches that are sent ahead for one slot


@dataclass(slots=True, eq=False)
class Lease:
    """A batch of tasks, sent to one worker."""

    number: int
    job: JobTasks
    worker: WorkerLoad
    span: Span
    slots: int  # that it takes of the worker
    weight: int
    began: float
    may_repeat: bool  # its tasks may run twice
    is_copy: bool = False  # of tasks that another worker has had for too long
    is_copied: bool = False
    is_recalled: bool = False
    left: Spans = field(init=False)

    def __post_init__(self) -> None:
        self.left = Spans.of(*self.span)


def weight_of(expected_s: float | None, least: int) -> int:
    """Return the weight of a batch. Two quick ones fill a slot, and many more if they are tiny."""
    if expected_s is None or expected_s >= QUICK_S:
        return SLOT
    return max(least, min(SLOT // 2, int(SLOT * expected_s / _AHEAD_S)))

"""Tasks that a worker has for the moment."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from holon_actors.distributed.scheduling.spans import Span, Spans

if TYPE_CHECKING:
    from holon_actors.distributed.scheduling.job_tasks import JobTasks
    from holon_actors.distributed.scheduling.worker import WorkerLoad

__all__ = ["Lease"]


@dataclass(slots=True, eq=False)
class Lease:
    """A batch of tasks, sent to one worker."""

    number: int
    job: JobTasks
    worker: WorkerLoad
    span: Span
    slots: int  # that it takes of the worker
    began: float
    is_copy: bool = False  # of tasks that another worker has had for too long
    is_copied: bool = False
    left: Spans = field(init=False)

    @property
    def may_repeat(self) -> bool:
        """Whether its tasks may run twice."""
        plan = self.job.plan
        return plan.repeatable and self.worker.may_repeat(plan.flow)

    def __post_init__(self) -> None:
        self.left = Spans((self.span,))

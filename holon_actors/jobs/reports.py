"""What a coordinator or a store reports about a job."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.actors import message
from holon_actors.util.wire_names import wire_named

__all__ = ["JobInfo", "Progress"]


@message(name="holon.work.JobInfo")
class JobInfo:
    """A summary of a coordinator's job. Times are Unix timestamps in seconds."""

    id: str
    flow: str
    status: str  # "running", "done", "failed" or "cancelled"
    done: int  # tasks
    total: int | None  # None while the end of the input is unknown
    priority: int = 0
    durable: bool = False  # it was submitted; others end with their client
    accepted_at: float = 0.0
    finished_at: float | None = None
    retries: int = 0  # tasks that were given to another worker, as theirs had died
    error: str = ""


@wire_named("holon_actors.distributed.client.job.Progress")
@dataclass(frozen=True, slots=True)
class Progress:
    """A job's progress, in tasks. `total` is None while the length of the input is unknown."""

    done: int
    total: int | None

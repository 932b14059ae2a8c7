"""What a task's job stores: Celery's message as its input, and the outcome of each attempt.

A task has one flow for each queue, so that a worker claims only the jobs of its queues. The flow
is named `TASK` in the queue "celery", and `TASK@QUEUE` in others.
"""

from dataclasses import field
from datetime import datetime

from holon_actors.actors import message
from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named

FORMAT = 1  # The version of the format of `TaskMessage`.
ATTEMPT_STEP = "celery.attempt"  # The name of the step in which a task runs.
# After this many attempts, a retry gets a further job, because a job replays all its attempts.
_ATTEMPTS_PER_JOB = 100


@message(name="holon.celery.TaskMessage")
class TaskMessage:
    """A published call of a task."""

    format: int
    id: str
    task: str
    queue: str
    # These two are Celery's `argsrepr` and `kwargsrepr`. Operators see no more of the arguments.
    args: str
    kwargs: str
    eta: datetime | None
    priority: int  # A larger one runs first.
    envelope: str = field(repr=False)  # The whole message, as the JSON that kombu stores in Redis.

    @property
    def flow_name(self) -> str:
        """The name of the flow that runs the message."""
        return flow_name(self.task, self.queue)


@message(name="holon.celery.Attempt")
class Attempt:
    """One run of a task."""

    message: TaskMessage
    number: int  # It counts from 1 in each job.
    interruptions: int  # How many attempts in a row were interrupted before this one.

    @property
    def is_last_of_job(self) -> bool:
        """True if a retry has to continue in a further job."""
        return self.number >= _ATTEMPTS_PER_JOB


@message(name="holon.celery.Interruption")
class Interruption:
    """What is known of an attempt that has not returned."""

    attempt: Attempt
    due_at: datetime
    is_cancelled: bool = False
    has_started: bool = True  # False if no process could be set up for the task.
    reason: str = ""
    exit_code: int | None = None


@message(name="holon.celery.Outcome")
class Outcome:
    """How an attempt has ended: Celery's state, and the message with which the job continues."""

    state: str
    next_message: TaskMessage | None = None
    error: str = ""  # Why an interrupted task has failed.


@wire_named("holon.CeleryTaskFailed")
class TaskFailed(HolonError):
    """The error of a job whose task has failed. Celery has stored and logged the task's own."""


def flow_name(task: str, queue: str) -> str:
    """Return the name of the jobs of a task in a queue."""
    return task if queue == "celery" else f"{task}@{queue}"

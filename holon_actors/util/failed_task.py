"""The task of a cluster job that has raised an error, recorded on that error.

The client of a cluster records it, and the command line reports it.
"""

from typing import NamedTuple

from holon_actors.util.user_errors import add_note

_KEY = "_holon_failed_task"


class FailedTask(NamedTuple):
    """A task by its number in the job. `worker` is None or empty if it is not known."""

    number: int
    flow: str
    worker: str | None

    def __str__(self) -> str:
        worker = f", on worker {self.worker}" if self.worker else ""
        return f"task {self.number} of flow {self.flow!r}{worker}"


def set_failed_task(error: BaseException, task: FailedTask) -> None:
    """Record `task` on `error`, and name it in a note for the traceback."""
    vars(error)[_KEY] = tuple(task)  # a plain tuple, as the error may be pickled or stored
    add_note(error, str(task))


def failed_task_of(error: BaseException) -> FailedTask | None:
    """Return the task that has raised `error`, or None if the error is not from a task."""
    fields = vars(error).get(_KEY)
    return None if fields is None else FailedTask(*fields)

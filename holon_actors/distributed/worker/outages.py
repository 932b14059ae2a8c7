"""Keeps a worker's batches running while the link to their coordinator is down.

An *outage* starts when that link is lost without a sign that the coordinator has exited. The
batches that may run twice go on, and their replies are *held*. When the link is back, the worker
lists them in `WorkerReady`, and the coordinator replies with those that it still needs.

A *batch* is a range of a job's tasks, which its coordinator identifies by an *assignment* number.
Each new leader among the coordinators has a higher *epoch*. An *incarnation* is the number that
identifies a process.
"""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.distributed import messages
from holon_actors.distributed.worker.batch_runner import BatchReply, BatchRunner

BatchMessage = BatchReply | messages.BatchLogged | messages.TasksReturned


@dataclass(slots=True, eq=False)
class Outage:
    """What a worker has for one coordinator that it cannot reach."""

    coordinator: ActorRef[Any]
    incarnation: int | None
    epoch: int
    runners: dict[int, BatchRunner] = field(default_factory=dict)  # by assignment
    held: list[BatchMessage] = field(default_factory=list)

    def assignments(self) -> list[int]:
        """Return the assignments that still run, or whose last reply is held."""
        finished = [message.lease for message in self.held if is_last(message)]
        return [*self.runners, *finished]

    def keep_only(self, assignments: Collection[int]) -> None:
        """Cancel all other batches, and drop their replies."""
        for assignment in list(self.runners):
            if assignment not in assignments:
                self.runners.pop(assignment).cancel()
        self.held = [message for message in self.held if message.lease in assignments]


def is_last(message: BatchMessage) -> bool:
    """Return whether a worker sends nothing more about a batch after this message."""
    if isinstance(message, messages.BatchDone):
        return message.took_s is not None
    return isinstance(message, messages.BatchRefused | messages.BatchCrashed)

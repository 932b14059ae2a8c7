"""The actor that a coordinator sees as a worker: a share of a Dask or Ray cluster's slots.

It speaks the protocol of Holon's own workers, so the coordinator needs no special case. It passes
each `RunBatch` to the `Submitter`, and turns the batch's statuses and outcome into a worker's
replies. An *assignment* is a batch that the coordinator has handed out, and is known here by its
number.

A *batch* is a range of a job's tasks, and a *slot* runs one batch at a time. The slots of a *share*
all have the same *labels*, which name resources such as "gpu".
"""

import asyncio
from dataclasses import dataclass, replace
from typing import Any

from holon_actors.actors import Actor, ActorRef
from holon_actors.actors.remote.error_codec import describe
from holon_actors.distributed import messages
from holon_actors.distributed.backends.cluster import (
    Labels,
    NotStarted,
    Outcome,
    Status,
    WorkerDied,
)
from holon_actors.distributed.backends.submitter import Submitter
from holon_actors.distributed.reports import LogLine
from holon_actors.distributed.scheduling.worker import ANY_FLOW
from holon_actors.version import __version__

# A disconnected worker rejects batches for this long before it stops. Otherwise a batch that is on
# its way there would count as having killed a worker, though it has never started.
_LINGER_S = 0.1


class Disconnected:
    """The connection to the cluster is lost. The worker stops without waiting for its batches."""


class _Stop:
    """A timer message."""


@dataclass(frozen=True, slots=True)
class Resize:
    """Sets a worker's number of slots. With none, the worker stops after its running batches."""

    slots: int


@dataclass(frozen=True, slots=True)
class _Ended:
    assignment: int
    outcome: Outcome


@dataclass(slots=True)
class _InFlight:
    """A running batch, and what the coordinator has been told about it."""

    task: asyncio.Task[Any] | None = None
    logged: int = 0  # The number of log lines that were passed on.
    returned: messages.TasksReturned | None = None  # The last such message that was passed on.

    def new_lines(self, status: Status) -> list[LogLine]:
        """Return the lines that no earlier call has returned."""
        count = status.logged - self.logged
        if count <= 0:
            return []
        self.logged = status.logged
        lines = list(status.log[-count:])
        if count > len(lines):
            text = f"lines dropped because tasks wrote them too quickly: {count - len(lines):,}"
            lines.insert(0, LogLine(lines[0].at, "WARNING", "holon_actors", text))
        return lines


class ClusterWorker(Actor):
    """Replies to a coordinator as a worker does. Its slots only limit the batches in flight: the
    cluster decides where each one runs.
    """

    def __init__(
        self,
        submitter: Submitter,
        coordinator: ActorRef[Any],
        name: str,
        labels: Labels,
        slots: int,
    ) -> None:
        self._submitter = submitter
        self._coordinator = coordinator
        self._name = name
        self._labels = labels
        self._slots = slots
        self._is_lingering = False
        self._running: dict[int, _InFlight] = {}  # The key is the assignment.
        self._waiting: set[int] = set()  # The assignments that wait, and so use no slot.

    def started(self) -> None:
        """Accept batches of any flow."""
        self._offer()

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Run a batch, or cancel it."""
        match message:
            case messages.RunBatch(lease=assignment) if not self._slots:
                self._tell(messages.BatchRefused(assignment, "the workers have left"))
            case messages.RunBatch(lease=assignment):
                self._running[assignment] = _InFlight()
                self.pipe_to_self(self._run(message))
            case messages.CancelBatch(lease=assignment):
                self._cancel(assignment)
            case _Ended(assignment=assignment, outcome=outcome):
                self._finish(assignment, outcome)
            case Resize(slots=slots):
                if slots != self._slots:
                    self._slots = slots
                    self._offer()
            case Disconnected():
                self._slots = 0
                self._offer()
                self._is_lingering = True
                self.schedule(_LINGER_S, _Stop())
            case _Stop():
                self.stop()
            case _:
                self.unhandled(message)
        if not self._slots and not self._running and not self._is_lingering:
            self.stop()

    def _tell(self, message: Any) -> None:
        self._coordinator.tell(message, self.ref)

    def _offer(self) -> None:
        """Tell the coordinator how many slots this worker has now."""
        if not self._slots:
            self._tell(messages.WorkerLeaving())
            return
        flows = [[*ANY_FLOW, True]]
        labels = sorted(self._labels)
        self._tell(messages.WorkerReady(self._name, self._slots, flows, __version__, labels=labels))

    async def _run(self, batch: messages.RunBatch) -> _Ended:
        assignment = batch.lease
        if assignment not in self._running:  # The batch was cancelled before this task started.
            return _Ended(assignment, Outcome([]))
        self._running[assignment].task = asyncio.current_task()
        try:
            outcome = await self._submitter.run(
                batch, lambda status: self._report(assignment, status)
            )
        except WorkerDied as error:
            outcome = Outcome([messages.BatchCrashed(assignment, str(error))])
        except NotStarted as error:
            outcome = Outcome([messages.BatchRefused(assignment, str(error))])
        except Exception as error:  # noqa: BLE001  # The cluster, or loading the flow, has failed.
            failed = messages.BatchDone(
                assignment, batch.start, batch.start, None, describe(error), 0.0
            )
            outcome = Outcome([failed])
        return _Ended(assignment, outcome)

    def _report(self, assignment: int, status: Status) -> None:
        """Pass on what is new in the status of a running batch."""
        running = self._running.get(assignment)
        if running is not None:
            lines = running.new_lines(status)
            if lines:
                self._tell(messages.BatchLogged(assignment, lines))
            self._note_returned(running, status)
            self._note_waiting(assignment, is_waiting=status.is_waiting)

    def _note_returned(self, running: _InFlight, status: Status) -> None:
        """Report the tasks that a batch has given back unstarted, unless that was done already."""
        if status.returned not in (None, running.returned):
            running.returned = status.returned
            self._tell(status.returned)

    def _note_waiting(self, assignment: int, *, is_waiting: bool) -> None:
        """Report the number of batches that wait without a slot, if that number changes."""
        if is_waiting == (assignment in self._waiting):
            return
        if is_waiting:
            self._waiting.add(assignment)
        else:
            self._waiting.remove(assignment)
        self._tell(messages.SlotsChanged(0, len(self._waiting)))

    def _cancel(self, assignment: int) -> None:
        running = self._running.pop(assignment, None)
        self._note_waiting(assignment, is_waiting=False)
        if running is not None and running.task is not None:
            running.task.cancel()

    def _finish(self, assignment: int, outcome: Outcome) -> None:
        running = self._running.pop(assignment, None)
        if running is None:
            return  # The batch was cancelled.
        self._note_waiting(assignment, is_waiting=False)
        self._note_returned(running, outcome.status)
        lines = running.new_lines(outcome.status)
        for reply in outcome.answers:
            if isinstance(reply, messages.BatchDone):
                self._tell(replace(reply, log=lines or None, worker=outcome.worker))
            else:
                if lines:
                    self._tell(messages.BatchLogged(assignment, lines))
                self._tell(reply)
            lines = []  # Only the first reply carries the log.

"""The actor that a coordinator sees as a worker: a share of a cluster's slots."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from typing import Any

from holon_actors import __version__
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


@dataclass(frozen=True, slots=True)
class Resize:
    """The number of slots now. With none, the actor stops after its batches."""

    slots: int


@dataclass(frozen=True, slots=True)
class _Ended:
    lease: int
    outcome: Outcome


@dataclass(slots=True)
class _InFlight:
    task: asyncio.Task[Any] | None = None
    logged: int = 0  # lines that the coordinator was sent
    returned: messages.TasksReturned | None = None  # likewise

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
        self._running: dict[int, _InFlight] = {}  # by lease
        self._waiting: set[int] = set()  # the leases that use no slot

    def started(self) -> None:
        """Accept batches of any flow."""
        self._offer()

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Run a batch, or cancel it."""
        match message:
            case messages.RunBatch(lease=lease) if not self._slots:
                self._tell(messages.BatchRefused(lease, "the workers have left"))
            case messages.RunBatch(lease=lease):
                self._running[lease] = _InFlight()
                self.pipe_to_self(self._run(message))
            case messages.CancelBatch(lease=lease):
                self._cancel(lease)
            case _Ended(lease=lease, outcome=outcome):
                self._finish(lease, outcome)
            case Resize(slots=slots):
                if slots != self._slots:
                    self._slots = slots
                    self._offer()
            case _:
                self.unhandled(message)
        if not self._slots and not self._running:
            self.stop()

    def _tell(self, message: Any) -> None:
        self._coordinator.tell(message, self.ref)

    def _offer(self) -> None:
        flows, labels = [[*ANY_FLOW, True]], sorted(self._labels)
        ready = messages.WorkerReady(self._name, self._slots, flows, __version__, labels=labels)
        self._tell(ready if self._slots else messages.WorkerLeaving())

    async def _run(self, batch: messages.RunBatch) -> _Ended:
        lease = batch.lease
        if lease not in self._running:
            return _Ended(lease, Outcome([]))
        self._running[lease].task = asyncio.current_task()
        try:
            outcome = await self._submitter.run(batch, lambda status: self._report(lease, status))
        except WorkerDied as error:
            outcome = Outcome([messages.BatchCrashed(lease, str(error))])
        except NotStarted as error:
            outcome = Outcome([messages.BatchRefused(lease, str(error))])
        except Exception as error:  # noqa: BLE001  # of the cluster, or of loading the flow there
            failed = messages.BatchDone(lease, batch.start, batch.start, None, describe(error), 0.0)
            outcome = Outcome([failed])
        return _Ended(lease, outcome)

    def _report(self, lease: int, status: Status) -> None:
        running = self._running.get(lease)
        if running is not None:
            if lines := running.new_lines(status):
                self._tell(messages.BatchLogged(lease, lines))
            self._note_returned(running, status)
            self._note_waiting(lease, is_waiting=status.is_waiting)

    def _note_returned(self, running: _InFlight, status: Status) -> None:
        if status.returned not in (None, running.returned):
            running.returned = status.returned
            self._tell(status.returned)

    def _note_waiting(self, lease: int, *, is_waiting: bool) -> None:
        if is_waiting != (lease in self._waiting):
            self._waiting ^= {lease}
            self._tell(messages.SlotsChanged(0, len(self._waiting)))

    def _cancel(self, lease: int) -> None:
        running = self._running.pop(lease, None)
        self._note_waiting(lease, is_waiting=False)
        if running is not None and running.task is not None:
            running.task.cancel()

    def _finish(self, lease: int, outcome: Outcome) -> None:
        running = self._running.pop(lease, None)
        if running is None:
            return  # it was cancelled
        self._note_waiting(lease, is_waiting=False)
        self._note_returned(running, outcome.status)
        lines = running.new_lines(outcome.status)
        for reply in outcome.answers:
            if isinstance(reply, messages.BatchDone):
                self._tell(replace(reply, log=lines or None, worker=outcome.worker))
            else:
                if lines:
                    self._tell(messages.BatchLogged(lease, lines))
                self._tell(reply)
            lines = []

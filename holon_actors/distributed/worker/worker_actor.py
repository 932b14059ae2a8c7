"""The actor `/user/worker`: takes batches of tasks from the coordinator that leads."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from holon_actors import __version__
from holon_actors.actors import Actor, ActorRef, Terminated
from holon_actors.distributed.kept import DropKept, KeptResults, KeptSent, SendKept
from holon_actors.distributed.messages import (
    BatchCrashed,
    BatchDone,
    BatchRefused,
    CancelBatch,
    Enlist,
    RunBatch,
    WorkerLeaving,
    WorkerReady,
)
from holon_actors.distributed.packed import size_of
from holon_actors.distributed.peer_link import Linked, NotLinked, PeerLink
from holon_actors.distributed.worker.batch_runner import BatchAnswer, BatchRunner
from holon_actors.distributed.worker.task_log import LogCapture, TaskLog
from holon_actors.serving import FlowServer
from holon_actors.serving.last_notice import ListPeers

__all__ = ["ACTOR_NAME", "FlowsChanged", "Leave", "WorkerActor"]

ACTOR_NAME = "worker"
COORDINATOR = "coordinator"


class Leave:
    """The worker is about to end. No message for the wire: only the worker itself says so."""


class FlowsChanged:
    """The worker serves other flows than before. No message for the wire."""


class WorkerActor(Actor):
    """Runs batches, several at a time.

    Invariant: all batches that run are of one epoch, the highest of the coordinators that are
    linked. Those that are gone do not count: a cluster that begins anew begins with low epochs.
    """

    def __init__(self, server: FlowServer, name: str, slots: int, join: Sequence[str]) -> None:
        self._server = server
        self._name = name
        self._slots = slots
        self._join = join
        self._epochs: dict[ActorRef[Any], int] = {}  # of each coordinator that is linked
        self._running: dict[tuple[ActorRef[Any], int], BatchRunner] = {}
        self._leaving = False
        self._kept = KeptResults()
        self._capture = LogCapture()

    def started(self) -> None:
        """Dial the coordinators that are known."""
        logging.getLogger().addHandler(self._capture)
        for url in self._join:
            self.spawn(PeerLink, url, COORDINATOR)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Take a batch, or a coordinator."""
        match message:
            case RunBatch() if sender is not None:
                self._run(message, sender)
            case CancelBatch(lease=lease) if sender is not None:
                self._cancel((sender, lease))
            case Enlist(epoch=epoch) if sender is not None:
                self._obey(epoch, sender)
                self._offer(sender)
            case Linked(ref=coordinator):
                self._offer(coordinator)
            case NotLinked(url=url, reason=reason):
                self.log.info("coordinator at %s: %s", url, reason)
            case SendKept() | DropKept() if sender is not None:
                self._on_kept(message, sender)
            case Leave():
                self._leave()
            case FlowsChanged():
                for coordinator in self._epochs:
                    self._offer(coordinator)
            case ListPeers():
                self.reply(list(self._epochs))
            case Terminated(ref=ref):
                self._epochs.pop(ref, None)
                self._forsake(ref)
            case _:
                self.unhandled(message)

    def restarting(self, error: BaseException, message: Any) -> None:
        """Give up the batches, of which the next instance knows nothing."""
        for coordinator, lease in self._running:
            coordinator.tell(BatchCrashed(lease, repr(error)), self.ref)
        self.stopped()

    def stopped(self) -> None:
        """Cancel what is left."""
        logging.getLogger().removeHandler(self._capture)
        for key in list(self._running):
            self._cancel(key)

    def _leave(self) -> None:
        self._leaving = True
        for coordinator in self._epochs:
            coordinator.tell(WorkerLeaving(), self.ref)

    def _offer(self, coordinator: ActorRef[Any]) -> None:
        if self._leaving:
            return
        self._know(coordinator)
        flows = [
            [served.name, served.version, not served.flow.meta.at_most_once]
            for served in self._server.catalog
        ]
        ready = WorkerReady(self._name, self._slots, flows, __version__)
        coordinator.tell(ready, self.ref)

    def _know(self, coordinator: ActorRef[Any]) -> None:
        if coordinator not in self._epochs:
            self._epochs[coordinator] = 0
            self.watch(coordinator)

    def _obey(self, epoch: int, coordinator: ActorRef[Any]) -> bool:
        """Return whether a coordinator leads. Work for those that led before ends."""
        self._know(coordinator)
        if epoch > max(self._epochs.values()):
            for key in list(self._running):
                self._cancel(key)
        self._epochs[coordinator] = max(epoch, self._epochs[coordinator])
        return epoch == max(self._epochs.values())

    def _forsake(self, gone: ActorRef[Any]) -> None:
        for key in list(self._running):
            if key[0] == gone:
                self._cancel(key)

    def _cancel(self, key: tuple[ActorRef[Any], int]) -> None:
        runner = self._running.pop(key, None)
        if runner is not None:
            runner.cancel()

    def _run(self, message: RunBatch, sender: ActorRef[Any]) -> None:
        if not self._obey(message.epoch, sender):
            sender.tell(
                BatchRefused(message.lease, "another coordinator is the leader", 1.0), self.ref
            )
            return
        key = sender, message.lease

        def send(answer: BatchAnswer) -> None:
            if key not in self._running:
                return  # cancelled
            if not isinstance(answer, BatchDone) or answer.took_s is not None:
                del self._running[key]
            if message.keep_above is not None and isinstance(answer, BatchDone):
                answer = self._keep_large(answer, message.keep_above)
            sender.tell(answer, self.ref)

        runner = self._running[key] = BatchRunner(
            self._server, message, self.system.loop.time, send, TaskLog(self._capture)
        )
        runner.begin()

    def _on_kept(self, message: SendKept | DropKept, sender: ActorRef[Any]) -> None:
        if isinstance(message, DropKept):
            self._kept.drop(message.keys)
        else:
            sender.tell(KeptSent(message.key, self._kept.get(message.key)), self.ref)

    def _keep_large(self, answer: BatchDone, most: int) -> BatchDone:
        """Keep a result here that has more than so many bytes, and return the answer without it."""
        if answer.results is None or size_of(answer.results) <= most:
            return answer
        key = f"{self.system.rng.randrange(1 << 64):016x}"
        self._kept.keep(key, answer.results)
        return replace(answer, results=None, kept=key)

"""Fetches a large result from the worker that keeps it, when a client reads it. See `kept`.

If the worker has lost the result, the job is set to running again, and the lost tasks are repeated.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from holon_actors.distributed.coordinator.job_store import JobStore
from holon_actors.distributed.coordinator.job_table import ResultsLost
from holon_actors.distributed.coordinator.stored_jobs import StoredJob
from holon_actors.distributed.coordinator.worker_registry import WorkerRegistry
from holon_actors.distributed.kept import DropKept, KeptSent, ReadKept, SendKept
from holon_actors.distributed.packed import Packed
from holon_actors.distributed.reports import NotLeading

SendReply = Callable[[Packed | NotLeading | None], None]


@dataclass(slots=True)
class _Read:
    job: str
    worker: str
    replies: list[SendReply] = field(default_factory=list)


class KeptReads:
    """The results that workers were asked for. `run_again` gets the id of a job that has lost
    some.
    """

    def __init__(
        self, store: JobStore, workers: WorkerRegistry, run_again: Callable[[str], None]
    ) -> None:
        self._store = store
        self._workers = workers
        self._run_again = run_again
        # The requests in flight, by the key under which the worker keeps the result.
        self._reads: dict[str, _Read] = {}
        # The ids of the jobs whose `ResultsLost` is being committed.
        self._losing: set[str] = set()

    def read(self, request: ReadKept, reply: SendReply) -> None:
        """Ask the worker for a result. `reply` gets None if it is lost."""
        stored = self._store.table.jobs.get(request.job)
        results = [] if stored is None else stored.results
        span = (request.start, request.stop)
        parts = (part for part in results if part.kept and (part.start, part.stop) == span)
        part = next(parts, None)
        if part is None:
            reply(None)  # An earlier read has found that the result is lost.
            return
        read = self._reads.get(part.kept)
        if read is None:
            read = _Read(request.job, part.worker)
            self._reads[part.kept] = read
            if not self._workers.send(part.worker, SendKept(part.kept)):
                read.replies.append(reply)
                self.on_sent(KeptSent(part.kept, None))
                return
        read.replies.append(reply)

    def on_sent(self, sent: KeptSent) -> None:
        """Pass on a result, or run its tasks again."""
        read = self._reads.pop(sent.key, None)
        if read is None:
            return
        if sent.results is not None:
            for reply in read.replies:
                reply(sent.results)
            return

        # The result is lost. If the job still runs, its scheduler counts these tasks as done and
        # would not repeat them. So the loss is not stored yet. Clients ask again after that run.
        stored = self._store.table.jobs.get(read.job)
        if stored is None or stored.status == "running" or read.job in self._losing:
            for reply in read.replies:
                reply(None)
            return

        def lost(error: BaseException | None) -> None:
            self._losing.remove(read.job)
            if error is None and read.job in self._store.table.jobs:
                self._run_again(read.job)
            for reply in read.replies:
                reply(None)

        self._losing.add(read.job)
        self._store.commit(ResultsLost(read.job, read.worker), lost)

    def step_down(self) -> None:
        """Tell the clients that wait for a result to ask the next leader."""
        reads, self._reads = self._reads, {}
        for read in reads.values():
            for reply in read.replies:
                reply(NotLeading())

    def lose_worker(self, name: str) -> None:
        """Record that a worker has ended."""
        for key in [key for key, read in self._reads.items() if read.worker == name]:
            self.on_sent(KeptSent(key, None))

    def drop(self, job: StoredJob) -> None:
        """Let workers forget the results of a job."""
        keys_by_worker: dict[str, list[str]] = {}
        for results in job.results:
            if results.kept:
                keys_by_worker.setdefault(results.worker, []).append(results.kept)
        for worker, keys in keys_by_worker.items():
            self._workers.send(worker, DropKept(keys))

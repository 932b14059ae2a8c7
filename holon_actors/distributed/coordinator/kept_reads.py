"""Fetches a large result from the worker that keeps it, when a client reads it. See `kept`.

If the worker has lost the result, the job is set to running again, and the lost tasks are repeated.

For that, a finished job keeps its input. Once all its results have been read, that is a *spare*
input, which only a further read may need. The oldest spare inputs are dropped beyond a limit.
"""

from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass

from holon_actors.distributed.coordinator.job_store import JobStore
from holon_actors.distributed.coordinator.job_table import JobForgotten, ResultsLost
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
    replies: list[SendReply]


class KeptReads:
    """The results that workers were asked for. `run_again` gets the id of a job that has lost
    some.
    """

    def __init__(
        self,
        store: JobStore,
        workers: WorkerRegistry,
        run_again: Callable[[str], None],
        spare_bytes_max: int,
    ) -> None:
        self._store = store
        self._workers = workers
        self._run_again = run_again
        # The requests in flight, by the key under which the worker keeps the result.
        self._reads: dict[str, _Read] = {}
        # The ids of the jobs whose `ResultsLost` is being committed.
        self._losing: set[str] = set()
        # The keys of the results that were read, by the id of their job.
        self._read_keys: dict[str, set[str]] = {}
        # The size of each spare input by the id of its job, the oldest first.
        self._spare_inputs: OrderedDict[str, int] = OrderedDict()
        self._spare_bytes = 0
        self._spare_bytes_max = spare_bytes_max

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
        if read is not None:
            read.replies.append(reply)
            return
        self._reads[part.kept] = _Read(request.job, part.worker, [reply])
        if not self._workers.send(part.worker, SendKept(part.kept)):
            self.on_sent(KeptSent(part.kept, None))

    def on_sent(self, sent: KeptSent) -> None:
        """Pass on a result, or run its tasks again."""
        read = self._reads.pop(sent.key, None)
        if read is None:
            return
        if sent.results is not None:
            for reply in read.replies:
                reply(sent.results)
            if read.job in self._store.table.jobs:
                self._read_keys.setdefault(read.job, set()).add(sent.key)
                self.limit_inputs(read.job)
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
            elif error is None:
                self.drop(stored)  # The job had no input to run again, so it is forgotten.
            for reply in read.replies:
                reply(None)

        self._losing.add(read.job)
        self._remove_spare_input(read.job)
        self._store.commit(ResultsLost(read.job, read.worker), lost)

    def limit_inputs(self, job_id: str) -> None:
        """Count a job's input if it has become spare, and drop the oldest ones beyond the limit."""
        job = self._store.table.jobs.changeable(job_id)
        read_keys = self._read_keys.get(job_id)
        if job is None or read_keys is None or job.status != "done" or not job.input:
            return
        if job_id in self._spare_inputs or not job.kept_keys() <= read_keys:
            return
        self._spare_inputs[job_id] = job.input_bytes()
        self._spare_bytes += self._spare_inputs[job_id]
        while self._spare_bytes > self._spare_bytes_max and len(self._spare_inputs) > 1:
            oldest_id = next(iter(self._spare_inputs))
            self._remove_spare_input(oldest_id)
            self._store.commit(JobForgotten("", input_of=oldest_id), lambda _error: None)

    def _remove_spare_input(self, job_id: str) -> None:
        self._spare_bytes -= self._spare_inputs.pop(job_id, 0)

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
        self._read_keys.pop(job.opened.id, None)
        self._remove_spare_input(job.opened.id)
        keys_by_worker: dict[str, list[str]] = {}
        for results in job.results:
            if results.kept:
                keys_by_worker.setdefault(results.worker, []).append(results.kept)
        for worker, keys in keys_by_worker.items():
            self._workers.send(worker, DropKept(keys))

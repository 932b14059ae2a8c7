"""What a coordinator does for each task, with simulated workers and no network.

cluster-processor: seconds of the processor for each of N tasks that take a millisecond. The option
is the number of workers, with two slots each. What they do in this process is a small part of it.
cluster-memory: bytes for each of N tasks that wait, with their input, a number. With the option
`jobs` each is a job of its own.
"""

import heapq
import random
from itertools import count
from time import thread_time
from typing import Any, cast

from benchmarks.workers._serve import options, resident_bytes, serve
from holon_actors.actors import ActorRef
from holon_actors.distributed.coordinator.job_runner import JobRunner
from holon_actors.distributed.coordinator.job_store import MemoryJobStore
from holon_actors.distributed.messages import AddInput, BatchDone, OpenJob, RunBatch, WorkerReady
from holon_actors.distributed.packed import pack
from holon_actors.distributed.scheduling import Scheduler, SchedulingSettings

SLOTS = 2
TASK_S = 0.001
PIECE = 1_000  # tasks, as a client sends them


class Cluster:
    """A coordinator's runner, on virtual time."""

    def __init__(self, workers: int) -> None:
        self.now = 0.0
        self.done = 0
        self._numbers = count()
        self._running: list[tuple[float, int, RunBatch]] = []
        settings = SchedulingSettings()
        self.runner = JobRunner(
            Scheduler("least-loaded", settings, rng=random.Random(1)),
            MemoryJobStore(),
            epoch=1,
            clock=lambda: self.now,
            wall=lambda: self.now,
            settings=settings,
            tell=self._take,
            unreachable={},
        )
        for number in range(workers):
            name = f"worker-{number}"
            self.runner.add_worker(_ref(name), WorkerReady(name, SLOTS, [["same", None, True]]))

    def _take(self, _ref: Any, message: Any) -> None:
        if isinstance(message, RunBatch):
            ends = self.now + TASK_S * (message.stop - message.start)
            heapq.heappush(self._running, (ends, next(self._numbers), message))

    def open(self, tasks: int, name: str = "job") -> None:
        """Give the coordinator a job with all its input."""
        client = _ref("client")
        self.runner.open(OpenJob(name, "same"), client)
        for start in range(0, tasks, PIECE):
            stop = min(start + PIECE, tasks)
            value = pack(list(range(start, stop)))
            self.runner.add_input(AddInput(name, start, stop, value, stop == tasks), client)

    def run(self) -> None:
        """Run all tasks."""
        results = pack([0])  # nobody reads them
        self.runner.assign()
        while self._running:
            self.now, _, batch = heapq.heappop(self._running)
            tasks = batch.stop - batch.start
            self.done += tasks
            done = BatchDone(batch.lease, batch.start, batch.stop, results, took_s=TASK_S * tasks)
            self.runner.on_done(done)
            self.runner.assign()


def _ref(name: str) -> ActorRef[Any]:
    return cast("ActorRef[Any]", name)  # is only compared


def processor(tasks: int) -> float:
    """Seconds of the processor for one task."""
    workers = int(options()[0])
    rounds = max(1, 100_000 // tasks)
    spent = 0.0
    for _ in range(rounds):
        cluster = Cluster(workers)
        cluster.open(tasks)
        began = thread_time()
        cluster.run()
        spent += thread_time() - began
        assert cluster.done == tasks
    return spent / rounds / tasks


def memory(tasks: int) -> float:
    """Bytes for one task."""
    cluster = Cluster(0)
    before = resident_bytes()
    if "jobs" in options():
        for number in range(tasks):
            cluster.open(1, f"{number:016x}")
    else:
        cluster.open(tasks)
    return (resident_bytes() - before) / tasks


if __name__ == "__main__":
    serve({"cluster-processor": processor, "cluster-memory": memory})

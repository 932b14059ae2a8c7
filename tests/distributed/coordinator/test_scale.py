"""What a coordinator spends on a task does not depend on how many there are, nor on the workers.

Costs are counted in calls of Python functions, so that a busy machine changes nothing.
"""

from __future__ import annotations

import gc
import random
import tracemalloc
from collections import deque
from types import FrameType
from typing import Any

import pytest

from holon_actors.distributed.coordinator.job_runner import JobRunner
from holon_actors.distributed.coordinator.job_store import MemoryJobStore
from holon_actors.distributed.messages import (
    AddInput,
    BatchDone,
    OpenJob,
    RunBatch,
    WorkerReady,
)
from holon_actors.distributed.packed import pack
from holon_actors.distributed.scheduling import Scheduler, SchedulingSettings
from tests.support.profiling import profiling
from tests.support.soak import SOAK

MANY = 1_000_000 if SOAK else 20_000
PIECE = 500
TASK_S = 0.001
CLIENT: Any = "client"


class Cluster:
    """A coordinator without a network, whose workers answer at once."""

    def __init__(self) -> None:
        self.now = self.ticked = 0.0
        self.sent: deque[RunBatch] = deque()
        self.runner = JobRunner(
            Scheduler(rng=random.Random(1)),
            MemoryJobStore(),
            epoch=1,
            clock=lambda: self.now,
            wall=lambda: self.now,
            settings=SchedulingSettings(),
            tell=self.tell,
            unreachable={},
        )

    def tell(self, _ref: Any, message: Any) -> None:
        if isinstance(message, RunBatch):
            self.sent.append(message)

    def open(self, job: str, tasks: int) -> None:
        self.runner.open(OpenJob(job, "f"), CLIENT)
        for start in range(0, tasks, PIECE):
            stop = min(tasks, start + PIECE)
            value = pack(list(range(start, stop)))
            self.runner.add_input(AddInput(job, start, stop, value, stop == tasks), CLIENT)

    def run(self, workers: int) -> int:
        """Run all tasks, and return how many there were."""
        for number in range(workers):
            ref: Any = f"w{number}"
            self.runner.add_worker(ref, WorkerReady(ref, 2, [["f", None, True]]))
        done = 0
        self.runner.assign()
        while self.sent:
            batch = self.sent.popleft()
            count = batch.stop - batch.start
            self.now += TASK_S
            took_s = TASK_S * count
            self.runner.on_done(BatchDone(batch.lease, batch.start, batch.stop, None, None, took_s))
            if self.now > self.ticked + 0.2:
                self.ticked = self.now
                self.runner.tick()
            self.runner.assign()
            done += count
        return done


def calls_for_a_task(jobs: int, tasks: int, workers: int) -> float:
    cluster = Cluster()
    for number in range(jobs):
        cluster.open(f"job {number}", tasks)
    calls = 0

    def count(_frame: FrameType, event: str, _argument: Any) -> None:
        nonlocal calls
        calls += event == "call"

    with profiling(count):
        done = cluster.run(workers)
    assert done == jobs * tasks
    return calls / done


def test_a_task_of_a_large_job_costs_no_more_than_one_of_a_small_job() -> None:
    assert calls_for_a_task(1, MANY, 4) < 1.1 * calls_for_a_task(1, 1_000, 4)


@pytest.mark.slow
def test_a_batch_costs_the_same_with_one_worker_and_with_many() -> None:
    assert calls_for_a_task(MANY // 25, 1, 32) < 1.1 * calls_for_a_task(MANY // 25, 1, 1)


@pytest.mark.slow
def test_a_job_costs_the_same_among_few_and_among_many() -> None:
    assert calls_for_a_task(MANY // 25, 1, 4) < 1.1 * calls_for_a_task(100, 1, 4)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("jobs", "tasks", "most"), [(1, MANY, 64), (MANY // 25, 1, 1_850)], ids=["one job", "many jobs"]
)
def test_tasks_that_wait_take_little_memory(jobs: int, tasks: int, most: int) -> None:
    cluster = Cluster()
    gc.collect()
    tracemalloc.start()
    try:
        for number in range(jobs):
            cluster.open(f"job {number}", tasks)
        size, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size / (jobs * tasks) < most


def test_nothing_is_left_of_jobs_that_have_ended() -> None:
    cluster = Cluster()
    for number in range(50):
        cluster.open(f"job {number}", 20)
    cluster.run(4)
    runner = cluster.runner
    assert not runner.jobs
    assert not runner.scheduler.jobs
    assert not runner.scheduler.assignments

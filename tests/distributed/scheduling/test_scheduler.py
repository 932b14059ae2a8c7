"""The scheduler, with workers that die, refuse and dawdle, over many seeds."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from holon_actors.distributed.scheduling import Assignment, JobPlan, Scheduler, Span
from tests.support.soak import runs

FLOW = ("square", None)


class Cluster:
    """Workers that run what the scheduler assigns, one step at a time."""

    def __init__(self, seed: int, poison: set[int], jobs: dict[str, int]) -> None:
        self.rng = random.Random(seed)
        self.now = 0.0
        self.scheduler = Scheduler(rng=self.rng)
        self.running: list[Assignment] = []
        self.poison = poison
        self.done: Counter[tuple[str, int]] = Counter()
        self.blamed: set[tuple[str, int]] = set()
        self.names = 0
        for _ in range(3):
            self.join()
        for job, count in jobs.items():
            self.scheduler.add_job(JobPlan(id=job, flow=FLOW, count=count), self.now)

    def join(self) -> None:
        self.names += 1
        self.scheduler.add_worker(f"w{self.names}", self.rng.randint(1, 4), {FLOW: True}, self.now)

    def step(self) -> None:
        self.now += 0.01
        self.running += self.scheduler.assign(self.now)
        self.running += self.scheduler.copy_stragglers(self.now)
        for worker in self.scheduler.workers.values():
            assert worker.used <= 3 * worker.slots
        if not self.running:
            return
        assignment = self.running.pop(self.rng.randrange(len(self.running)))
        if assignment.number not in self.scheduler.assignments:
            return
        if self.rng.random() < 0.02:
            self.scheduler.on_rejected(assignment.number)
        elif self.is_deadly(assignment):
            self.kill(assignment.worker.name)
        else:
            self.finish(assignment)

    def is_deadly(self, assignment: Assignment) -> bool:
        """Workers also die by chance, but not while a task runs alone: it would be blamed."""
        if self.poison.intersection(range(*assignment.span)):
            return True
        return not assignment.worker.alone and self.rng.random() < 0.02

    def kill(self, worker: str) -> None:
        for lost in self.scheduler.lose_worker(worker):
            assert lost.is_poison
            self.blamed |= {(lost.job, task) for task in range(*lost.span)}
        self.join()

    def finish(self, assignment: Assignment) -> None:
        start, stop = assignment.span
        middle = self.rng.randint(start, stop)
        for part, took_s in (((start, middle), None), ((middle, stop), 0.001 * (stop - start))):
            for span in self.scheduler.on_done(assignment.number, *part, took_s):
                self.count(assignment.job.plan.id, span)

    def count(self, job: str, span: Span) -> None:
        self.done.update((job, task) for task in range(*span))


@pytest.mark.parametrize("seed", range(runs(500, quick=20)))
def test_each_task_is_done_once_and_only_poison_is_given_up(seed: int) -> None:
    jobs = {"a": 300, "b": 1, "c": 40}
    poison = {7, 33} if seed % 2 else set()
    cluster = Cluster(seed, poison, jobs)
    for _ in range(20_000):
        cluster.step()
        if not cluster.running and len(cluster.done) + len(cluster.blamed) == sum(jobs.values()):
            break
    expected = {(job, task) for job, count in jobs.items() for task in range(count)}
    assert cluster.blamed == {(job, task) for job, task in expected if task in poison}
    assert cluster.done == Counter(expected - cluster.blamed)
    assert not cluster.scheduler.assignments

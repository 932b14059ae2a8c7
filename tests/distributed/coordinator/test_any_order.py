"""A coordinator ends every job and keeps nothing of it, in whatever order its messages come."""

from __future__ import annotations

import random
from collections import Counter, deque
from dataclasses import replace

import pytest
from holon_transports import CodecError

from holon_actors.distributed import SchedulingSettings
from holon_actors.distributed.coordinator.job_problems import described
from holon_actors.distributed.coordinator.job_runner import JobRunner
from holon_actors.distributed.coordinator.job_store import MemoryJobStore
from holon_actors.distributed.messages import (
    AddInput,
    BatchCrashed,
    BatchDone,
    BatchRefused,
    FlowFacts,
    JobEnded,
    OpenJob,
    Results,
    RunBatch,
    SlotsChanged,
    TasksReturned,
    WorkerReady,
)
from holon_actors.distributed.packed import pack
from holon_actors.distributed.scheduling import Scheduler
from tests.support.soak import runs

VALUE = pack([0])
ERROR = described(ValueError("no"))


class SlowStore(MemoryJobStore):
    """Commits in order, but later, as a Raft group does."""

    def __init__(self):
        super().__init__()
        self.pending = deque()

    def commit(self, change, then):
        self.pending.append((change, then))

    def settle(self):
        if self.pending:
            super().commit(*self.pending.popleft())


class Cluster:
    """A `JobRunner`, with workers and a client that do what they may, at random."""

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.now, self.number = 0.0, 0
        self.is_faulty, self.has_capacity = True, True
        self.store, self.batches, self.busy = SlowStore(), [], set()
        self.workers, self.inputs, self.results = [], {}, {}
        self.scheduler = Scheduler(rng.choice(["least-loaded", "consistent-hash"]), rng=rng)
        self.runner = JobRunner(
            self.scheduler,
            self.store,
            epoch=1,
            clock=lambda: self.now,
            wall=lambda: self.now,
            settings=SchedulingSettings(),
            tell=self.tell,
            unreachable={},
            is_busy=self.busy.__contains__,
            has_capacity=lambda _client: self.has_capacity,
        )

    def tell(self, ref, message):
        if isinstance(message, RunBatch):
            if self.is_faulty and self.rng.random() < 0.03:
                raise CodecError("too large for a message")
            self.batches.append(message)
        elif isinstance(message, Results):
            seen = self.results[message.job]
            seen.update(task for span in message.fresh for task in range(*span))
            assert max(seen.values()) == 1
        elif isinstance(message, JobEnded) and message.status == "done":
            assert sorted(self.results[message.job]) == list(range(message.total))

    def add_worker(self):
        self.number += 1
        name, choice = f"w{self.number}", self.rng.choice
        flows = [[flow, None, self.rng.random() < 0.95] for flow in "ab"]
        code = [FlowFacts(flow, None, choice(["m:1", "m:1", "m:2"])) for flow in "ab"]
        slots = choice([0, 1, 1, 3]) if self.is_faulty else 1
        self.workers.append(name)
        self.runner.add_worker(name, WorkerReady(name, slots, flows, "", None, code, 64))

    def change_worker(self):
        if not self.workers:
            return
        name, kind = self.rng.choice(self.workers), self.rng.randrange(6)
        if kind < 2:
            self.workers.remove(name)
            self.runner.lose_worker(name)
        elif kind == 2:
            self.runner.drain_worker(name)
        elif kind == 3:
            self.busy.symmetric_difference_update({name})
        else:
            self.runner.change_slots(name, SlotsChanged(*self.rng.choices([0, 0, 1], k=2)))

    def open(self):
        choice, job = self.rng.choice, f"j{self.rng.randrange(4)}"
        kind = choice([{}, {"ordered": True}, {"slice_of": "x"}, {"durable": True, "each": True}])
        job += "d" if "durable" in kind else ""
        if job not in self.store.table.jobs and not (job[-1] == "d" and job in self.results):
            self.results[job] = Counter()
        key, timeout_s = choice([None, None, "key"]), choice([None, None, 3.0])
        opened = OpenJob(job, choice("aabc"), hash_key=key, timeout_s=timeout_s, **kind)
        self.inputs[job] = 0
        self.runner.open(opened, "client")

    def add_input(self):
        if self.inputs:
            job = self.rng.choice(list(self.inputs))
            start = self.inputs.pop(job)
            stop = start + self.rng.choice([1, 3, 40])
            is_last = self.rng.random() < 0.6 or not self.is_faulty
            if not is_last:
                self.inputs[job] = stop
            self.runner.add_input(AddInput(job, start, stop, VALUE, is_last), "client")

    def cancel(self):
        if self.runner.jobs:
            self.runner.cancel(self.rng.choice(list(self.runner.jobs)))

    def hold(self):
        start = self.rng.choice([None, None, 0, 2])
        self.runner.hold(f"j{self.rng.randrange(4)}", start, "client")

    def answer(self):
        if not self.batches:
            return
        batch = self.batches.pop(self.rng.randrange(len(self.batches)))
        assignment, start = batch.lease, batch.start
        kind = self.rng.randrange(10) if self.is_faulty else 9
        middle = self.rng.randint(start + 1, batch.stop)
        if kind < 3:
            self.runner.on_crashed(BatchCrashed(assignment, "killed"))
        elif kind == 3:
            self.runner.on_rejected(BatchRefused(assignment, "full"))
        elif kind == 4 and self.rng.random() < 0.3:
            self.runner.on_done(BatchDone(assignment, start, start, None, ERROR, 0.1))
        elif kind == 5 and middle < batch.stop and batch.slice_of is None:
            self.batches.append(replace(batch, stop=middle))
            self.runner.on_returned(TasksReturned(assignment, middle, 0.3))
        elif kind == 6 and middle < batch.stop:
            self.batches.append(replace(batch, start=middle))
            self.runner.on_done(BatchDone(assignment, start, middle, VALUE))
        else:
            took_s = self.rng.choice([0.0001, 0.0001, 0.01])
            self.runner.on_done(BatchDone(assignment, start, batch.stop, VALUE, None, took_s))

    def tick(self, seconds=None):
        self.now += seconds or self.rng.choice([0.2, 0.2, 5.0])
        self.has_capacity = self.rng.random() < 0.8 or not self.is_faulty
        self.runner.tick()

    def run(self, steps):
        actions = {
            self.add_worker: 1,
            self.change_worker: 3,
            self.open: 3,
            self.add_input: 5,
            self.hold: 1,
            self.cancel: 1.5,
            self.answer: 20,
            self.tick: 4,
            self.store.settle: 3,
        }
        for action in self.rng.choices(list(actions), list(actions.values()), k=steps):
            action()
            self.runner.assign()

    def recover(self):
        """Let all faults end, and the jobs run to their end."""
        self.is_faulty = False
        self.busy.clear()
        for job in self.runner.jobs:
            self.runner.hold(job, None, "client")
        for name in self.workers:
            self.runner.change_slots(name, SlotsChanged(0, 0))
            worker = self.scheduler.workers[name]
            if worker.draining or not worker.slots:
                self.runner.lose_worker(name)
        self.add_worker()
        for _ in range(20):
            self.tick(10.0)
            self.runner.assign()
            while self.inputs or self.batches or self.store.pending:
                for action in (self.add_input, self.answer, self.store.settle):
                    action()
                    self.runner.assign()


@pytest.mark.slow
def test_all_jobs_end_and_all_workers_are_free_after_messages_in_any_order():
    for seed in range(runs(2_000, quick=120)):
        cluster = Cluster(seed)
        cluster.run(300)
        cluster.recover()
        scheduler = cluster.scheduler
        assert not cluster.runner.jobs, seed
        assert not scheduler.assignments, seed
        assert all(worker.has_capacity() for worker in scheduler.workers.values()), seed
        assert not scheduler._waiting, seed

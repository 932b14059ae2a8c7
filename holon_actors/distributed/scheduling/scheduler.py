"""Decides which worker gets which tasks.

The scheduler knows tasks by number only. Whoever has their input sends what `assign` returns, and
reports what becomes of it. A lease that ends is ended here first: answers to an unknown one are
late, and are dropped.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import count

from holon_actors.distributed.scheduling.flow_work import FlowWork
from holon_actors.distributed.scheduling.job_tasks import FlowKey, JobPlan, JobTasks
from holon_actors.distributed.scheduling.lease import Lease
from holon_actors.distributed.scheduling.settings import SchedulingSettings
from holon_actors.distributed.scheduling.spans import Span
from holon_actors.distributed.scheduling.worker import WorkerLoad
from holon_actors.mesh.balancing import BalancerSettings, Endpoint
from holon_actors.mesh.balancing.member import Member
from holon_actors.mesh.balancing.strategies import STRATEGIES, StrategyName, check_strategy
from holon_actors.util.random_source import UniformSource

__all__ = ["Lost", "Scheduler"]


@dataclass(frozen=True, slots=True)
class Lost:
    """Tasks that a dead worker had, and that are not tried again."""

    job: str
    span: Span
    worker: str
    is_poison: bool  # else the job's tasks may run once only


class Scheduler:
    """Spreads the tasks of jobs over workers.

    Invariant: a job is in the line of its flow just when it has tasks that wait.
    """

    def __init__(
        self,
        strategy: StrategyName = "least-loaded",
        settings: SchedulingSettings | None = None,
        *,
        rng: UniformSource,
        lease_numbers: Iterator[int] | None = None,
    ) -> None:
        """Schedulers that follow each other share `lease_numbers`, as answers may come late."""
        check_strategy(strategy)
        self._settings = settings or SchedulingSettings()
        self._by_key = strategy == "consistent-hash"
        self._choose = STRATEGIES[strategy]()
        self._member_settings = BalancerSettings()
        self._rng = rng
        self._numbers = lease_numbers or count(1)
        self.jobs: dict[str, JobTasks] = {}
        self.workers: dict[str, WorkerLoad] = {}
        self.leases: dict[int, Lease] = {}
        self._flows: dict[FlowKey, FlowWork] = {}
        self._resting: dict[str, float] = {}  # workers that have refused, and until when
        self._suspicious: dict[str, JobTasks] = {}  # with tasks that have to run alone

    # --- workers ---

    def add_worker(self, name: str, slots: int, flows: Mapping[FlowKey, bool], now: float) -> None:
        """Send tasks to a worker from now on. It must not be known."""
        worker = self.workers[name] = WorkerLoad(name, slots, flows)
        for key, work in self._flows.items():
            if worker.serves(key):
                self._add_member(worker, key, work, now)

    def change_flows(self, name: str, flows: Mapping[FlowKey, bool], now: float) -> None:
        """Take in that a worker serves other flows than before. It finishes what it has."""
        worker = self.workers[name]
        worker.change_flows(flows)
        for key, work in self._flows.items():
            if not worker.serves(key) and key in worker.members:
                work.remove_worker(worker, worker.members.pop(key))
            elif worker.serves(key) and key not in worker.members:
                self._add_member(worker, key, work, now)

    def _add_member(self, worker: WorkerLoad, key: FlowKey, work: FlowWork, now: float) -> None:
        endpoint = Endpoint(worker.name, "")
        member = Member(endpoint, work.pool, self._member_settings, now, new=False)
        worker.members[key] = member
        work.add_worker(worker, member)
        worker.update()

    def drain_worker(self, name: str) -> None:
        """Send no more tasks to a worker. It finishes those that it has."""
        worker = self.workers.get(name)
        if worker is not None:
            worker.draining = True
            worker.update()

    def lose_worker(self, name: str) -> list[Lost]:
        """Give the tasks of a dead worker to others. Returns those that nobody gets."""
        worker = self.workers.pop(name, None)
        if worker is None:
            return []
        worker.draining = True  # it has no room any more
        for key, member in worker.members.items():
            self._flows[key].remove_worker(worker, member)
        lost = []
        for lease in list(worker.leases.values()):
            self._end(lease)
            lost += self._recover(lease)
        return lost

    def lose_lease(self, number: int) -> list[Lost]:
        """Give the rest of a batch to others, as it has ended the process that ran it. Returns the
        tasks that nobody gets.
        """
        lease = self.leases.get(number)
        if lease is None:
            return []
        self._end(lease)
        return self._recover(lease)

    def _recover(self, lease: Lease) -> list[Lost]:
        job, worker = lease.job, lease.worker.name
        lost = []
        for span in lease.left:
            if not lease.may_repeat:
                lost.append(Lost(job.plan.id, span, worker, is_poison=False))
                continue
            job.note_death(*span)
            poison = job.put_back(*span, self._settings.poison_threshold)
            lost += [Lost(job.plan.id, each, worker, is_poison=True) for each in poison]
        self._queue(job)
        return lost

    # --- jobs ---

    def add_job(self, plan: JobPlan, now: float, done: Iterable[Span] = ()) -> None:
        """Take in a job. `done` are tasks whose results are there already."""
        job = self.jobs[plan.id] = JobTasks(plan)
        for span in done:
            job.done.add(*span)
            job.waiting.remove(*span)
        self._work_of(plan.flow, now)
        self._queue(job)

    def _queue(self, job: JobTasks) -> None:
        """Let a job wait for its turn, if it has tasks that wait."""
        if job.waiting.count and not job.is_queued:
            self._flows[job.plan.flow].put(job)
        if job.suspects.count:
            self._suspicious[job.plan.id] = job

    def _work_of(self, key: FlowKey, now: float) -> FlowWork:
        work = self._flows.get(key)
        if work is None:
            work = self._flows[key] = FlowWork()
            for worker in self.workers.values():
                if worker.serves(key):
                    self._add_member(worker, key, work, now)
        return work

    def has_workers(self, flow: FlowKey) -> bool:
        """Return whether a worker has a flow."""
        work = self._flows.get(flow)
        return work is not None and bool(work.workers)

    def wanted(self, job_id: str) -> int:
        """Return how many tasks of a job should be at hand, so that no worker waits for input."""
        job = self.jobs[job_id]
        slots = self._flows[job.plan.flow].slots
        return 3 * slots * job.usual_size(self._settings)

    def extend(self, job_id: str, start: int, stop: int, size: int = 0) -> None:
        """Add tasks to a job whose input comes little by little. `size` is that of their input."""
        job = self.jobs[job_id]
        job.task_bytes = max(job.task_bytes, size // (stop - start))
        if job.plan.partition:
            job.piece = max(job.piece, stop - start)
        job.waiting.add(start, stop)
        self._queue(job)

    def remove_job(self, job_id: str) -> list[Lease]:
        """Forget a job that is done, failed or cancelled. Returns the leases that are to be
        cancelled.
        """
        job = self.jobs.pop(job_id, None)
        if job is None:
            return []
        self._suspicious.pop(job_id, None)
        job.waiting = type(job.waiting)()  # it may stand in a line still, and is passed over there
        leases = list(job.leases.values())
        for lease in leases:
            self._end(lease)
        return leases

    # --- tasks ---

    def assign(self, now: float) -> Iterator[Lease]:
        """Yield leases, as long as tasks wait and workers have room."""
        if self._resting:
            self._wake(now)
        if self._suspicious:
            yield from self._assign_suspects(now)
        while (work := self._next_work()) is not None:
            job = work.next_job()
            if not job.waiting.count:
                continue  # it was removed
            span = job.take(work.slots, self._settings)
            worker = self.workers[self._chosen(work, job, span, now).endpoint.instance]
            self._queue(job)
            yield self._lease(job, worker, span, now)

    def _wake(self, now: float) -> None:
        for name in [name for name, until in self._resting.items() if until <= now]:
            del self._resting[name]
            worker = self.workers.get(name)
            if worker is not None:
                worker.resting = False
                worker.update()

    def _next_work(self) -> FlowWork | None:
        best, highest = None, None
        for work in self._flows.values():
            priority = work.priority()
            if priority is None or not work.pool.usable:
                continue
            if highest is None or priority > highest:
                best, highest = work, priority
        return best

    def _chosen(self, work: FlowWork, job: JobTasks, span: Span, now: float) -> Member:
        key = job.plan.hash_key
        if self._by_key or key is not None:
            for member in work.ring.walk(key or f"{job.plan.flow[0]}/{span[0]}"):
                if member.place >= 0:
                    return member
        return self._choose(work.pool, now, self._rng)

    def _lease(
        self, job: JobTasks, worker: WorkerLoad, span: Span, now: float, *, alone: bool = False
    ) -> Lease:
        slots = worker.slots if alone else 1
        lease = Lease(next(self._numbers), job, worker, span, slots, now)
        self.leases[lease.number] = job.leases[lease.number] = lease
        worker.leases[lease.number] = lease
        worker.used += slots
        worker.reserved = alone
        worker.update()
        return lease

    def _end(self, lease: Lease) -> None:
        del self.leases[lease.number]
        lease.job.leases.pop(lease.number, None)
        worker = lease.worker
        del worker.leases[lease.number]
        worker.used -= lease.slots
        if not worker.used:
            worker.reserved = False
        worker.update()

    def _assign_suspects(self, now: float) -> Iterator[Lease]:
        """Run tasks alone that were at several dead workers, so that the next death tells which of
        them it was.
        """
        for job_id, job in list(self._suspicious.items()):
            workers = self._flows[job.plan.flow].workers.values()
            for worker in workers:
                if worker.is_idle() and job.suspects.count:
                    yield self._lease(job, worker, job.suspects.take(1), now, alone=True)
            if not job.suspects.count:
                del self._suspicious[job_id]
            elif not any(worker.reserved for worker in workers):
                least = min(workers, key=lambda worker: worker.used, default=None)
                if least is not None:
                    least.reserved = True
                    least.update()

    def on_done(self, number: int, start: int, stop: int, took_s: float | None) -> list[Span]:
        """Take in that a worker has done tasks. Returns those that nobody had done before.
        `took_s` tells how long the whole batch kept the worker busy, and comes with its last tasks.
        """
        lease = self.leases.get(number)
        if lease is None:
            return []
        job = lease.job
        lease.left.remove(start, stop)
        fresh = job.finish(start, stop, self._settings.poison_threshold)
        self._queue(job)
        if took_s is not None:
            job.note_pace(lease.span[1] - lease.span[0], took_s)
        if not lease.left.count:
            self._end(lease)
        return fresh

    def on_refused(self, number: int, until: float = 0.0) -> None:
        """Take in that a worker has not begun the rest of a batch, and will not. It gets nothing
        `until` then: it would refuse again.
        """
        lease = self.leases.get(number)
        if lease is not None:
            self._end(lease)
            self._resting[lease.worker.name] = until
            lease.worker.resting = True
            lease.worker.update()
            for span in lease.left:
                lease.job.put_back(*span, self._settings.poison_threshold)
            self._queue(lease.job)

    def superfluous(self, job_id: str) -> list[Lease]:
        """End and return the leases of a job whose tasks others have done meanwhile."""
        job = self.jobs.get(job_id)
        if job is None:
            return []
        ended = [
            lease
            for lease in job.leases.values()
            if not any(job.done.missing(*span) for span in lease.left)
        ]
        for lease in ended:
            self._end(lease)
        return ended

    def copy_stragglers(self, now: float) -> Iterator[Lease]:
        """Yield second leases for tasks that take much longer than others of their job, if workers
        have nothing else to do.
        """
        for lease in list(self.leases.values()):
            job = lease.job
            if lease.is_copied or lease.is_copy or not lease.may_repeat or job.waiting.count:
                continue
            if now - lease.began < self._patience_s(lease):
                continue
            for worker in self._flows[job.plan.flow].workers.values():
                if not worker.is_idle() or worker is lease.worker:
                    continue
                lease.is_copied = True
                for span in lease.left:
                    copy = self._lease(job, worker, span, now)
                    copy.is_copy = True
                    yield copy
                break

    def _patience_s(self, lease: Lease) -> float:
        """Return how long a lease may take: it may have waited for another one."""
        settings, pace_s = self._settings, lease.job.pace_s
        if pace_s is None:
            return float("inf")
        usual_s = 2 * pace_s * (lease.span[1] - lease.span[0])
        return max(settings.straggler_min, settings.straggler_factor * usual_s)

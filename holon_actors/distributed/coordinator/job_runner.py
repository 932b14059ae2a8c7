"""Runs jobs: connects their clients, the scheduler and the workers.

It has no clock and no network of its own, and says what is to be sent by calling `tell`. Whatever
happens, `assign` afterwards sends new tasks to workers that have room.
"""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.actors.remote.error_codec import describe
from holon_actors.distributed.coordinator.job_reports import JobReports
from holon_actors.distributed.coordinator.job_store import JobStore
from holon_actors.distributed.coordinator.job_table import (
    JobAccepted,
    JobFinished,
    JobForgotten,
    StoredResults,
    TasksBegun,
    TasksDone,
)
from holon_actors.distributed.coordinator.job_times import JobTimes
from holon_actors.distributed.coordinator.job_watch import JobWatch
from holon_actors.distributed.coordinator.kept_reads import KeptReads
from holon_actors.distributed.coordinator.retention import Retention
from holon_actors.distributed.coordinator.running_job import RunningJob
from holon_actors.distributed.coordinator.worker_registry import WorkerRegistry
from holon_actors.distributed.errors import (
    JobError,
    JobNotFound,
    JobNotKept,
    JobTimeout,
    PoisonTask,
)
from holon_actors.distributed.messages import (
    AddInput,
    BatchCrashed,
    BatchDone,
    BatchRefused,
    JobEnded,
    JobOpened,
    OpenJob,
    WorkerReady,
)
from holon_actors.distributed.packed import size_of
from holon_actors.distributed.reports import LogLine
from holon_actors.distributed.scheduling import (
    JobPlan,
    Lease,
    Lost,
    Scheduler,
    SchedulingSettings,
)
from holon_actors.serving import OutcomeUnknown, ServerDraining
from holon_actors.util.retry_log import LOGGER, RetryLog, retry_text

__all__ = ["JobRunner"]

Ref = ActorRef[Any]
REFUSED_S = 0.1  # before a worker that has refused a batch is sent another one
KEEP_ABOVE = 256 * 2**10  # bytes of a result: larger ones stay at their worker


class JobRunner:
    """The jobs and workers of a coordinator that leads."""

    def __init__(
        self,
        scheduler: Scheduler,
        store: JobStore,
        *,
        epoch: int,
        clock: Callable[[], float],
        wall: Callable[[], float],
        settings: SchedulingSettings,
        tell: Callable[[Ref, Any], None],
        unreachable: Mapping[str, str],
    ) -> None:
        self._scheduler = scheduler
        self._store = store
        self._epoch = epoch
        self._clock = clock
        self._wall = wall
        self._tell = tell
        self._workers = WorkerRegistry(scheduler, clock, tell, unreachable)
        self.is_draining = False  # new jobs are refused
        self.jobs: dict[str, RunningJob] = {}
        self._ending: dict[str, RunningJob] = {}  # whose end is not stored yet
        self._watch = JobWatch(scheduler)
        self._retention = Retention(settings, store.table.jobs.values())
        self.kept = KeptReads(store, self._workers, self._run_again)
        self.reports = JobReports(ChainMap(self.jobs, self._ending), store, clock, wall)
        self._attempts_max = settings.poison_threshold
        self._retry_log = RetryLog()

    @property
    def scheduler(self) -> Scheduler:
        """The tasks and the workers, to be looked at."""
        return self._scheduler

    # --- workers ---

    def add_worker(self, ref: Ref, ready: WorkerReady) -> None:
        """Send tasks to a worker. One that is known has other flows now."""
        self._workers.add(ref, ready)

    def lose_worker(self, ref: Ref) -> None:
        """Give the tasks of a worker to others."""
        name = self._workers.remove(ref)
        if name is not None:
            leases = list(self._scheduler.workers[name].leases.values())
            self._recover(leases, self._scheduler.lose_worker(name), f"worker {name} was lost")
            self.kept.lose_worker(name)

    def drain_worker(self, ref: Ref) -> None:
        """Send a worker no more tasks."""
        self._workers.drain(ref)

    def _recover(self, leases: list[Lease], lost: list[Lost], cause: str) -> None:
        """Log the retries of the tasks of dead leases, and fail the jobs that have `lost` ones."""
        failed = {each.job for each in lost}
        for lease in leases:
            job = self.jobs.get(lease.job.plan.id)
            if job is not None and job.times is not None:
                job.times.retries = lease.job.retried
                if job.opened.id not in failed:
                    self._log_retry(job.opened, job.times, lease, cause)
        for each in lost:
            self._on_lost(each)

    def _log_retry(self, opened: OpenJob, times: JobTimes, lease: Lease, cause: str) -> None:
        spans = [each for span in lease.left for each in lease.job.done.missing(*span)]
        if not spans:
            return  # a copy of the batch has finished them
        first, count = spans[0][0], sum(stop - start for start, stop in spans)
        tasks = f"task {first}" if count == 1 else f"{count} tasks from task {first}"
        what = f"{tasks} of flow {opened.flow!r} (job {opened.id!r})"
        text = retry_text(what, lease.job.deaths.at(first)[0], self._attempts_max, cause, 0.0)
        times.add_log(lease.worker.name, [LogLine(self._wall(), "WARNING", LOGGER, text)])
        self._retry_log.write(opened.flow, self._clock(), lambda: text)

    def _on_lost(self, lost: Lost) -> None:
        job = self.jobs.get(lost.job)
        if job is None:
            return
        self._fail(job, error_of_lost(lost, job.opened.flow), lost.span[0], lost.worker)

    # --- jobs ---

    def open(self, opened: OpenJob, client: Ref) -> None:
        """Take a job. A client opens it again when it does not know what became of it."""
        if opened.id in self._store.table.jobs:
            self._tell(client, JobOpened(opened.id))
            return
        if self.is_draining and opened.id not in self.jobs:
            error = described(ServerDraining(0.0))
            self._tell(client, JobEnded(opened.id, "failed", error=error))
            return
        known = self.jobs.get(opened.id)
        if known is not None and known.submitter != client:
            error = described(
                JobError(f"job {opened.id!r}: another client is submitting it right now")
            )
            self._tell(client, JobEnded(opened.id, "failed", error=error))
            return
        if known is not None and known.client is None:
            return  # it is being accepted, and the client will be told
        if known is not None:
            self._watch.remove(known)
            self._workers.cancel(self._scheduler.remove_job(opened.id))
        job = self.jobs[opened.id] = RunningJob(opened, client, self._clock())
        if not opened.durable:
            self._schedule(job)
            self._tell(client, JobOpened(opened.id))

    def _schedule(self, job: RunningJob) -> None:
        opened = job.opened
        plan = JobPlan(
            id=opened.id,
            flow=(opened.flow, opened.version),
            partition=opened.slice_of is not None,
            repeatable=opened.repeatable,
            priority=opened.priority,
            hash_key=opened.hash_key,
            task_bytes=opened.task_bytes,
        )
        self._scheduler.add_job(plan, self._clock())
        self._watch.add(job)

    def add_input(self, piece: AddInput, client: Ref) -> None:
        """Take input of a job. A durable job is accepted once it has all."""
        job = self.jobs.get(piece.job)
        if job is None or job.client != client or job.input.total is not None:
            return  # it has all its input
        job.input.add(piece)
        if job.is_accepted:
            if piece.value is not None:
                size = 0 if job.opened.slice_of else size_of(piece.value)
                self._scheduler.extend(piece.job, piece.start, piece.stop, size)
            self._check_done(job)
        elif piece.complete:
            self._accept(job, client)

    def _accept(self, job: RunningJob, client: Ref) -> None:
        def accepted(error: BaseException | None) -> None:
            if isinstance(error, JobNotKept):
                return  # the client brings the job to the next coordinator that leads
            if error is not None:
                self.jobs.pop(job.opened.id, None)
                self._tell(client, JobEnded(job.opened.id, "failed", error=described(error)))
                return
            self._tell(client, JobOpened(job.opened.id))
            if job.opened.id in self.jobs:  # else it was cancelled meanwhile
                self._begin_stored(job)

        job.client = None
        self._store.commit(JobAccepted(job.opened, list(job.input), self._wall()), accepted)

    def _begin_stored(self, job: RunningJob) -> None:
        """Run what is left of a durable job."""
        job.is_accepted = True
        self._schedule(job)
        done = self._store.table.jobs[job.opened.id].done
        job.told = done.count
        for piece in job.input:
            for span in done.missing(piece.start, piece.stop):
                self._scheduler.extend(job.opened.id, *span)
        self._check_done(job)

    def resume(self) -> None:
        """Run the durable jobs that another coordinator has accepted."""
        for job_id in self._store.table.jobs:
            self._run_again(job_id)

    def _run_again(self, job_id: str) -> None:
        """Run what is left of a durable job, unless it runs already."""
        stored = self._store.table.jobs[job_id]
        if stored.status == "running" and job_id not in self.jobs:
            job = self.jobs[job_id] = RunningJob(stored.opened, None, self._clock())
            for piece in stored.input:
                job.input.add(piece)
            job.input.total = stored.total
            self._begin_stored(job)
            for task in stored.unknown_tasks():
                self._on_lost(Lost(job_id, (task, task + 1), "", is_poison=False))

    def follow(self, job_id: str, client: Ref) -> None:
        """Tell a client the results of a durable job, those that come too."""
        stored = self._store.table.jobs.get(job_id)
        if stored is None:
            error = described(JobNotFound(f"no job {job_id!r} is known to the coordinator"))
            self._tell(client, JobEnded(job_id, "unknown", error=error))
            return
        opened = replace(stored.opened, others=None, context=None)
        self._tell(client, JobOpened(job_id, opened, stored.total))
        for each in stored.results:
            self._tell(client, each.for_client(job_id))
        if stored.status != "running":
            place = (stored.task, stored.worker)
            ended = JobEnded(job_id, stored.status, stored.total, stored.error, *place)
            self._tell(client, ended)
        else:
            job = self.jobs.get(job_id) or self._ending.get(job_id)
            if job is not None and client not in job.followers:
                job.followers.append(client)  # else another coordinator leads, and will be asked

    def cancel(self, job_id: str, client: Ref | None = None) -> None:
        """End a job without a result: with `client` only one that still needs this client."""
        job = self.jobs.get(job_id)
        if job is not None and (client is None or job.client == client):
            self._end(job, JobEnded(job_id, "cancelled"))

    def lose_client(self, client: Ref) -> None:
        """End the jobs of a client that is gone, but for those that are durable."""
        for job in list(self.jobs.values()):
            if client in job.followers:
                job.followers.remove(client)
            if job.client == client:
                self.cancel(job.opened.id)

    # --- tasks ---

    def assign(self) -> None:
        """Send tasks to workers that have room."""
        for lease in self._scheduler.assign(self._clock()):
            self._send(lease)

    def _send(self, lease: Lease) -> None:
        job = self.jobs[lease.job.plan.id]
        if job.opened.seen and not job.opened.durable and not lease.may_repeat:
            error = described(OutcomeUnknown(job.opened.flow))
            self._fail(job, error, lease.span[0], "")
            return
        if job.times is None:
            job.times = JobTimes(self._clock())
        is_durable = job.opened.durable
        keep_above = KEEP_ABOVE if lease.may_repeat and is_durable else None
        batch = job.batch_of(lease, self._epoch, self._clock(), keep_above)
        if lease.may_repeat or not is_durable:
            self._workers.send(lease.worker.name, batch)
            return

        def begun(error: BaseException | None) -> None:
            if error is None and lease.number in self._scheduler.leases:
                self._workers.send(lease.worker.name, batch)

        # The next coordinator that leads has to know that these tasks may have run.
        self._store.commit(TasksBegun(job.opened.id, *lease.span), begun)

    def on_done(self, done: BatchDone) -> None:
        """Take results. Those of a lease that has ended are late, and dropped."""
        lease = self._scheduler.leases.get(done.lease)
        if lease is None:
            return
        job = self.jobs[lease.job.plan.id]
        self._note_times(job, lease, done)
        # Waits at a busy worker do not grow with a batch. Counted, they would keep batches at one.
        took_s = None if done.took_s is None else max(0.0, done.took_s - done.waited_s)
        fresh = self._scheduler.on_done(done.lease, done.start, done.stop, took_s)
        if fresh:
            worker = lease.worker.name if done.kept else ""
            parts = (done.start, done.stop, fresh, done.results, done.kept, worker)
            self._keep(job, StoredResults(*parts))
        if done.error is not None:
            self._fail(job, done.error, done.stop, lease.worker.name)
        elif lease.is_copied or lease.is_copy:
            self._workers.cancel(self._scheduler.superfluous(job.opened.id))

    def _note_times(self, job: RunningJob, lease: Lease, done: BatchDone) -> None:
        times, worker = job.times, lease.worker.name
        assert times is not None  # a batch was sent
        if done.log:
            times.add_log(worker, done.log)
        if done.took_s is not None:
            tasks = lease.span[1] - lease.span[0]
            times.note_batch(worker, tasks, self._clock() - lease.began, done.took_s)

    def _keep(self, job: RunningJob, results: StoredResults) -> None:
        def kept(error: BaseException | None) -> None:
            if isinstance(error, JobNotKept) or job.opened.id not in self.jobs:
                return  # another coordinator leads now, and runs the tasks again
            if error is not None:
                self._fail(job, described(error), results.start, "")
                return
            message = results.for_client(job.opened.id, self._scheduler.wanted(job.opened.id))
            for follower in job.followers:
                self._tell(follower, message)
            for span in results.fresh:
                job.told += span[1] - span[0]
                job.input.drop(*span, self._scheduler.jobs[job.opened.id].done)
            self._check_done(job)

        if job.opened.durable:
            self._store.commit(TasksDone(job.opened.id, results), kept)
        else:
            kept(None)

    def on_refused(self, refused: BatchRefused) -> None:
        """Give a batch to another worker."""
        rest_s = max(REFUSED_S, refused.retry_after_s)
        self._scheduler.on_refused(refused.lease, self._clock() + rest_s)

    def on_crashed(self, crashed: BatchCrashed) -> None:
        """Take in that a batch has ended its process, as if it had ended the whole worker."""
        lease = self._scheduler.leases.get(crashed.lease)
        if lease is not None:
            cause = f"a process of worker {lease.worker.name} crashed"
            self._recover([lease], self._scheduler.lose_lease(crashed.lease), cause)

    def _check_done(self, job: RunningJob) -> None:
        total = job.input.total
        if total is not None and job.told >= total:
            self._end(job, JobEnded(job.opened.id, "done", total))

    def _fail(self, job: RunningJob, error: list[Any], task: int | None, worker: str) -> None:
        self._end(job, JobEnded(job.opened.id, "failed", 0, error, task, worker))

    def _end(self, job: RunningJob, ended: JobEnded) -> None:
        """End a job, once. Its leases are cancelled."""
        if self.jobs.get(job.opened.id) is not job:
            return
        trace = self.reports.trace(job) if job.opened.durable else None
        del self.jobs[job.opened.id]
        self._watch.remove(job)
        self._workers.cancel(self._scheduler.remove_job(job.opened.id))

        def told(error: BaseException | None) -> None:
            if isinstance(error, JobNotKept):
                return  # the next coordinator that leads says how the job ends
            stored = self._store.table.jobs.get(job.opened.id)
            if self._ending.pop(job.opened.id, None) and stored and not error:
                self._retention.add(stored)
            for follower in job.followers:
                self._tell(follower, ended)

        if job.opened.durable and job.client is None:
            log = None if job.times is None else list(job.times.log)
            end = (job.opened.id, ended.status, ended.error, self._wall(), trace, log)
            place = (ended.task, ended.worker)
            self._ending[job.opened.id] = job
            self._store.commit(JobFinished(*end, *place), told)
        else:
            told(None)

    # --- time ---

    def tick(self) -> None:
        """Look for what has taken too long. To be called several times a second."""
        now = self._clock()
        for job_id, ended_at in self._retention.due(self._wall()):
            stored = self._store.table.jobs.get(job_id)
            if stored is not None and stored.finished_at == ended_at:  # else it ran again
                self.kept.drop(stored)
                self._store.commit(JobForgotten(job_id), lambda _error: None)
        for lease in self._scheduler.copy_stragglers(now):
            self._send(lease)
        for job in self._watch.late(now):
            flow = job.opened.flow, job.opened.version
            text = job.opened.overdue()
            if not self._scheduler.has_workers(flow):
                text += f"; {self._workers.no_workers(*flow)}"
            self._fail(job, described(JobTimeout(text)), None, "")
        for job in self._watch.starved(now, self._workers.patience_s):
            self._fail(
                job,
                described(self._workers.no_workers(job.opened.flow, job.opened.version)),
                None,
                "",
            )


def described(error: BaseException) -> list[Any]:
    """Return an error for the wire. One that was not raised has no traceback to show."""
    *facts, trace = describe(error)
    return [*facts, trace if error.__traceback__ is not None else ""]


def error_of_lost(lost: Lost, flow: str) -> list[Any]:
    """Return the error of a task that died with its worker and is not tried again."""
    if not lost.is_poison:
        return described(OutcomeUnknown(flow))
    text = (
        f"task {lost.span[0]} of flow {flow!r} has ended several workers, the last: {lost.worker}"
    )
    return described(PoisonTask(text))

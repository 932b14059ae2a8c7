"""Finds the workers that may run the next tasks of a job.

Jobs that need the same flows and labels share one `FlowWork`, the *whole*, with all workers that
have them. A job gets only a *part* of those workers in two cases. During a deploy, workers have
different code for a flow, and a job stays with one code. A job with a `hash_key` goes to one
worker, the *owner* of that key.

A *code* identifies the source that a worker has for the flows of a job.
"""

from collections import OrderedDict
from collections.abc import Iterator, Mapping

from holon_actors.distributed.scheduling.flow_work import FlowWork
from holon_actors.distributed.scheduling.job_tasks import JobTasks
from holon_actors.distributed.scheduling.worker import (
    Needs,
    WorkerLoad,
)

# The owners of this many keys are remembered. Any other key gets its owner from the hash ring.
_KEYS_MAX = 100_000
# A flow that has had no job for this long is forgotten.
_UNUSED_S = 60.0


class Placement:
    """The workers for each kind of job."""

    def __init__(self, workers: Mapping[str, WorkerLoad]) -> None:
        self._workers = workers
        self._wholes: dict[Needs, FlowWork] = {}
        # The name of each key's owner, by the hash of the key. The key used last is at the end.
        self._owners: OrderedDict[int, str] = OrderedDict()

    def whole(self, needs: Needs, now: float) -> FlowWork:
        """Return all workers that have some flows and labels."""
        work = self._wholes.get(needs)
        if work is None:
            work = self._filled(FlowWork(needs), now)
            self._wholes[needs] = work
        work.used_at = now
        return work

    def work_of(self, job: JobTasks) -> FlowWork:
        """Return the workers for the next tasks of a job.

        A job stays with the code that it started with. Before that it prefers its client's code.
        """
        whole = job.work.whole
        plan = job.plan
        work = whole
        code = None
        if len(whole.versions) > 1:
            if job.code in whole.versions:
                code = job.code
            elif plan.code in whole.versions:
                code = plan.code
            if code is not None:
                work = self._part(whole, code, None)
        owner = None if plan.hash_key is None else self._owner(plan.hash_key, work)
        return work if owner is None else self._part(whole, code, owner)

    def _owner(self, key: str, work: FlowWork) -> str | None:
        """Return the worker for a key: the same as before, as long as it takes tasks."""
        key_hash = hash(key)
        owner_name = self._owners.get(key_hash, "")
        worker = work.workers.get(owner_name)
        if worker is None or worker.draining:
            if not work.versions:
                return None
            by_ring = (work.workers[member.endpoint.instance] for member in work.ring.walk(key))
            candidates = (*by_ring, *work.workers.values())
            worker = next(candidate for candidate in candidates if not candidate.draining)

        # An owner that only lacks this flow stays the owner of the key for other flows.
        owner = self._workers.get(owner_name)
        if owner is None or owner.draining:
            self._owners[key_hash] = worker.name
        self._owners.move_to_end(key_hash)
        if len(self._owners) > _KEYS_MAX:
            self._owners.popitem(last=False)
        return worker.name

    def _part(self, whole: FlowWork, code: str | None, only: str | None) -> FlowWork:
        """Return the part of `whole` with the workers that have `code` and are named `only`. None
        matches any worker. The part is created at first use.
        """
        work = whole.parts.get((code, only))
        if work is None:
            work = self._filled(FlowWork(whole.needs, whole, code, only), whole.used_at)
            whole.parts[code, only] = work
        return work

    def _filled(self, work: FlowWork, now: float) -> FlowWork:
        """Add all suitable workers to a new `FlowWork`, and return it."""
        for worker in self._workers.values():
            work.consider(worker, now)
            worker.update()
        work.recount()
        return work

    def reconsider(self, worker: WorkerLoad, now: float) -> None:
        """Record that a worker has come, has changed or is gone."""
        for work in self._all():
            if worker.name in self._workers:
                work.consider(worker, now)
            else:
                work.remove(worker)
            work.recount()
        worker.update()
        # Empty parts are dropped, or each worker and each code that has gone would leave one.
        for whole in self._wholes.values():
            if whole.parts:
                whole.parts = {key: part for key, part in whole.parts.items() if part.workers}

    def forget_unused(self, now: float) -> None:
        """Forget flows that have had no job for a while: clients can name any number of them."""
        for needs, whole in list(self._wholes.items()):
            if not whole.jobs and now - whole.used_at > _UNUSED_S:
                del self._wholes[needs]
                for work in (whole, *whole.parts.values()):
                    for worker in list(work.workers.values()):
                        work.remove(worker)

    def _all(self) -> Iterator[FlowWork]:
        for whole in self._wholes.values():
            yield whole
            yield from whole.parts.values()

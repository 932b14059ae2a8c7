"""Decides which workers may run a job: those with its flows and labels, with its version of their
code, and with its key.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Mapping

from holon_actors.distributed.scheduling.flow_work import FlowWork
from holon_actors.distributed.scheduling.job_tasks import JobTasks
from holon_actors.distributed.scheduling.needs import Needs
from holon_actors.distributed.scheduling.worker import WorkerLoad

__all__ = ["Placement"]

_KEYS_MAX = 100_000  # whose worker is remembered; the others have that of the hash ring
_UNUSED_S = 60.0  # then what is known of a flow without jobs is forgotten


class Placement:
    """The workers for each kind of job."""

    def __init__(self, workers: Mapping[str, WorkerLoad]) -> None:
        self._workers = workers
        self._wholes: dict[Needs, FlowWork] = {}
        self._owners: OrderedDict[int, str] = OrderedDict()  # by the hash of a key

    def whole(self, needs: Needs, now: float) -> FlowWork:
        """Return all workers that have some flows and labels."""
        work = self._wholes.get(needs)
        if work is None:
            work = self._wholes[needs] = self._filled(FlowWork(needs), now)
        work.used_at = now
        return work

    def work_of(self, job: JobTasks) -> FlowWork:
        """Return the workers for the next tasks of a job.

        A job stays with the code that it began with. Before that it prefers its client's code.
        """
        whole, plan = job.work.whole, job.plan
        work, code = whole, None
        if len(whole.versions) > 1:
            code = next((each for each in (job.code, plan.code) if each in whole.versions), None)
            if code is not None:
                work = self._part(whole, code, None)
        owner = None if plan.hash_key is None else self._owner(plan.hash_key, work)
        return work if owner is None else self._part(whole, code, owner)

    def _owner(self, key: str, work: FlowWork) -> str | None:
        """Return the worker for a key: the same as before, as long as it takes tasks."""
        taking = work.workers.get(self._owners.get(hash(key), ""))
        if taking is None or taking.draining:
            if not work.versions:
                return None
            near = (work.workers[member.endpoint.instance] for member in work.ring.walk(key))
            taking = next(each for each in (*near, *work.workers.values()) if not each.draining)
        known = self._workers.get(self._owners.get(hash(key), ""))
        if known is None or known.draining:  # else it only lacks this flow
            self._owners[hash(key)] = taking.name
        self._owners.move_to_end(hash(key))
        if len(self._owners) > _KEYS_MAX:
            self._owners.popitem(last=False)
        return taking.name

    def _part(self, whole: FlowWork, code: str | None, only: str | None) -> FlowWork:
        work = whole.parts.get((code, only))
        if work is None:
            made = FlowWork(whole.needs, whole, code, only)
            work = whole.parts[code, only] = self._filled(made, whole.used_at)
        return work

    def _filled(self, work: FlowWork, now: float) -> FlowWork:
        for worker in self._workers.values():
            work.consider(worker, now)
            worker.update()
        work.recount()
        return work

    def reconsider(self, worker: WorkerLoad, now: float) -> None:
        """Take in that a worker has come, has changed or is gone."""
        for work in self._all():
            if worker.name in self._workers:
                work.consider(worker, now)
            else:
                work.remove(worker)
            work.recount()
        worker.update()
        for whole in self._wholes.values():
            if whole.parts:  # each worker and each code that comes and goes would leave one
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

"""Cancels, resumes or deletes the jobs that match a filter.

An operation first reads its selection, so it ends even if jobs keep arriving or failing. It leaves
a descendant of a selected job to that job, as a parent would otherwise see its child stop.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Container, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

from holon_actors.durable.client.deletion import Deletion
from holon_actors.durable.client.job_lists import JobFilter, JobLists, Unreadable
from holon_actors.durable.client.job_trees import cancel_job, plan_resume, read_peers, write_resumes
from holon_actors.durable.client.outcomes import not_found
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Head, JobRows, KeyQueue, keys, life_cycle, needs_force
from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED, STATUSES

Report = Callable[[str, ConfigError | None], None]  # the id of a job, and why it is skipped

_BATCH = 250  # jobs that are changed together
_RESUMED_BATCH = 100  # fewer, as each needs its records
_UNFINISHED = [status for status in STATUSES if status not in FINISHED]


class _Job(NamedTuple):
    """What is kept of a selected job."""

    id: str
    nonce: bytes
    status: str
    is_in_progress: bool
    is_stopping: bool
    parent: tuple[str, bytes] | None
    queue: tuple[str, str] | None

    @classmethod
    def of(cls, head: Head) -> _Job:
        """Return it for the row of a job."""
        parent = (head.parent[0], head.parent[1]) if head.parent else None
        is_stopping = head.stopping is not None
        is_in_progress = life_cycle.is_in_progress(head)
        return cls(
            head.id, head.nonce, head.status, is_in_progress, is_stopping, parent, head.queue
        )


class _Selection(NamedTuple):
    """The jobs that match a filter."""

    jobs: dict[bytes, _Job]  # by nonce
    topmost: list[_Job]  # those that no selected ancestor takes with it, oldest first
    sizes: Counter[bytes]  # for each of those, the selected jobs in its tree


@dataclass(eq=False, repr=False)
class Selections:
    """The operations on many jobs. Each returns the number of selected jobs that it has changed, or
    with `dry_run` would change. Each batch has a time limit of its own.
    """

    _connection: StoreConnection
    _lists: JobLists
    _retention_s: float
    _on_change: Callable[[], None]
    _unreadable: Unreadable = field(default_factory=Unreadable)

    async def cancel_all(self, selected: JobFilter, *, dry_run: bool = False) -> int:
        """Cancel first the jobs that have not started, so that none gets a place that is freed."""
        found = await self._select(selected, _UNFINISHED, _UNFINISHED)
        wanted = [job for job in found.topmost if not job.is_stopping]
        if dry_run:
            return sum(found.sizes[job.nonce] for job in wanted)
        changed = 0
        for is_in_progress in (False, True):
            group = [job for job in wanted if job.is_in_progress == is_in_progress]
            async for jobs in self._batches(group, _BATCH):
                async with self._connection.time_limit():
                    peers = await read_peers(self._connection)
                    kept_s = (peers.retention_s(job.head.flow, self._retention_s) for job in jobs)
                    cancel = partial(cancel_job, self._connection)
                    results = await asyncio.gather(*map(cancel, jobs, kept_s))
                changed += sum(found.sizes[head.nonce] for head, is_new in results if is_new)
                self._on_change()
        return changed

    async def resume_all(
        self,
        selected: JobFilter,
        *,
        force: bool = False,
        dry_run: bool = False,
        report: Report = lambda job_id, error: None,
    ) -> int:
        """Resume the oldest jobs first. It skips those that need `force` unless that is given, and
        a failed child whose parent has continued without it.
        """
        found = await self._select(selected, ("failed", "paused"), STATUSES)
        parents = await self._parents_of(found.topmost)
        wanted = [
            job
            for job in found.topmost
            if job.status == "paused" or not job.parent or _has_failed(parents.get(job.parent[1]))
        ]
        changed = 0
        while wanted:
            conflicts = []
            async for jobs in self._batches(wanted, _RESUMED_BATCH):
                async with self._connection.time_limit():
                    work = (self._plan_resume(job, selected, report, force=force) for job in jobs)
                    plans = [plan for plan in await asyncio.gather(*work) if plan]
                    applied = [True] * len(plans)
                    if not dry_run:
                        applied = await write_resumes(self._connection, plans)
                for plan, is_applied in zip(plans, applied, strict=True):
                    if is_applied:
                        heads = (job.head for generation in plan for job in generation)
                        for head in (each for each in heads if each.nonce in found.jobs):
                            report(head.id, None)
                            changed += 1
                    else:
                        conflicts.append(plan[0][0].head.nonce)
                self._on_change()
            wanted = [found.jobs[nonce] for nonce in conflicts]
        return changed

    async def _plan_resume(
        self, job: JobRows, selected: JobFilter, report: Report, *, force: bool
    ) -> list[list[JobRows]] | None:
        if job.head.status not in ("failed", "paused") or not selected.matches(job.head):
            return None
        try:
            return await plan_resume(self._connection, job, force=force)
        except ConfigError as error:
            if not needs_force(error):
                raise
            report(job.head.id, error)
        return None

    async def delete_all(self, selected: JobFilter, *, dry_run: bool = False) -> int:
        """Delete the finished jobs, unless their parents are unfinished."""
        found = await self._select(selected, FINISHED, FINISHED)
        parents = await self._parents_of(found.topmost)
        wanted = [
            job
            for job in found.topmost
            if not job.parent or not _is_unfinished(parents.get(job.parent[1]))
        ]
        if dry_run:
            return sum(found.sizes[job.nonce] for job in wanted)
        deleted = await self._delete(wanted, selected.statuses)
        # Any other filter only frees space, and must not reset the rate of a key.
        if selected in (JobFilter(key=selected.key), JobFilter(tag=selected.tag)):
            queues = [*{job.queue: None for job in found.jobs.values() if job.queue is not None}]
            for at in range(0, len(queues), _BATCH):
                batch = queues[at : at + _BATCH]
                await asyncio.gather(*(self._remove_empty_queue(*each) for each in batch))
        return sum(found.sizes[nonce] for nonce in deleted)

    async def _remove_empty_queue(self, flow: str, key: str) -> None:
        """Delete the rows that keep a key for its `key_rate`, unless its queue has a job."""
        connection = self._connection
        wanted = [
            keys.only(keys.key_queue(flow, key)),
            keys.under(keys.key_markers(flow, key), _BATCH),
        ]
        while True:
            async with connection.time_limit():
                own, markers = (await connection.read(wanted)).rows
            # Counted afterwards, so that a job which it misses has no part in these rows.
            if not (own or markers) or await self._lists.count(JobFilter(flow=flow, key=key)):
                return
            async with connection.time_limit():
                writes = KeyQueue.removal(own, markers, connection.new_row_version())
                await asyncio.gather(*map(connection.write, writes))

    async def delete(self, job_id: str, *, dry_run: bool = False) -> None:
        """Delete one job with its descendants. Raises `JobNotFound` and `ConfigError`."""
        job: _Job | None = None
        while True:
            async with self._connection.time_limit(job_id):
                (row,) = await self._connection.get_job(job_id)
            if job is not None and (row is None or Head.of(row.value).nonce != job.nonce):
                return  # another writer has started the deletion
            if row is None:
                raise not_found(job_id)
            job = _Job.of(Head.of(row.value))
            if job.status not in FINISHED:
                raise ConfigError(
                    f"job {job_id!r} is {job.status}, and only finished jobs can be deleted:"
                    " cancel or terminate it first"
                )
            for parent in (await self._parents_of([job])).values():
                if _is_unfinished(parent):
                    raise ConfigError(
                        f"job {job_id!r} cannot be deleted while its parent {parent.id!r} is"
                        f" {parent.status}"
                    )
            if dry_run or job.nonce in await self._delete([job], FINISHED):
                return

    async def _delete(self, wanted: Sequence[_Job], statuses: Container[str]) -> set[bytes]:
        """Return the nonces of the jobs whose deletion this call has started. It also completes
        those that others have started.
        """
        deletion = Deletion(self._connection, self._unreadable)
        while wanted:
            left = []
            async for found in self._batches(wanted, _BATCH, with_marked=True):
                jobs = [job for job in found if _may_be_deleted(job.head, statuses)]
                results = await deletion.delete_trees(jobs)
                left += [job for job, is_gone in zip(jobs, results, strict=True) if not is_gone]
            wanted = [_Job.of(job.head) for job in left]
        return deletion.changed

    # --- reading ---

    async def _select(
        self, selected: JobFilter, statuses: Container[str], through: Container[str]
    ) -> _Selection:
        """Read the jobs with one of `statuses`. An operation reaches a descendant if the jobs in
        between have one of the statuses `through`.
        """
        selected = replace(selected, statuses=[s for s in selected.statuses if s in statuses])
        jobs = {
            head.nonce: _Job.of(head)
            async for heads in self._lists.pages(selected)
            for head in heads
        }
        known = dict(jobs)
        below: Sequence[_Job] = [*jobs.values()]
        while below := [job for job in below if job.parent and job.parent[1] not in known]:
            parents = await self._parents_of(below)
            known.update(parents)
            below = [*parents.values()]
        sizes: Counter[bytes] = Counter()
        for job in jobs.values():
            topmost = above = job
            while above.parent and (parent := known.get(above.parent[1])):
                if parent.status not in through:
                    break
                above = parent
                topmost = above if above.nonce in jobs else topmost
            sizes[topmost.nonce] += 1
        oldest_first = [job for job in reversed(jobs.values()) if job.nonce in sizes]
        return _Selection(jobs, oldest_first, sizes)

    async def _parents_of(self, jobs: Sequence[_Job]) -> dict[bytes, _Job]:
        """Return the parents that are stored, by their nonces."""
        parents = {job.parent: None for job in jobs if job.parent is not None}
        return {
            job.head.nonce: _Job.of(job.head)
            async for found in self._batches([*parents], _BATCH)
            for job in found
        }

    async def _batches(
        self,
        wanted: Sequence[_Job] | Sequence[tuple[str, bytes]],
        size: int,
        *,
        with_marked: bool = False,
    ) -> AsyncIterator[list[JobRows]]:
        """Yield the current rows of those jobs that still exist."""
        for at in range(0, len(wanted), size):
            batch = wanted[at : at + size]
            async with self._connection.time_limit():
                rows = await self._connection.get([keys.head(each[0]) for each in batch])
            yield [
                job
                for each, job in zip(batch, map(self._unreadable.job_of, rows), strict=True)
                if job is not None and job.head.nonce == each[1]
                if with_marked or not job.head.is_being_deleted
            ]


def _has_failed(parent: _Job | None) -> bool:
    return parent is not None and parent.status == "failed"


def _is_unfinished(parent: _Job | None) -> bool:
    return parent is not None and parent.status not in FINISHED


def _may_be_deleted(head: Head, statuses: Container[str]) -> bool:
    return head.is_being_deleted or (head.status in FINISHED and head.status in statuses)

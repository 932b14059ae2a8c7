"""Stores the jobs of a `submit_many` in their order, in few commits.

The jobs are split into *batches*, one for each commit. While one commit is in flight, the writes of
the next are prepared. A job is submitted on its own if its write was rejected, or if its id is
*reserved*: it has the form `NAME@TIME`, which a schedule could use too.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, groupby

from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Head, keys, schedule_of
from holon_actors.persistence.submits.keyed_jobs import KeyedSubmits
from holon_actors.persistence.submits.new_jobs import NewJob, SubmitOptions
from holon_actors.storage.store import Write

# The most jobs in one commit.
_COMMIT_JOBS = 1_000
# The jobs are not spread so thinly that a batch, other than the last, is smaller than this.
_COMMIT_JOBS_MIN = 250
# The number of commits over which the jobs are spread, within those limits.
_COMMITS = 16
# The batches that get their times from one read of the store.
_PREPARED_TOGETHER = 4
# A batch ends once its inputs have this size.
_COMMIT_BYTES = 4 << 20


@dataclass(eq=False, repr=False)
class ManySubmits:
    """Jobs that differ only in their ids, inputs, keys and tags. `submit` stores a single one.

    Each commit has a time limit of its own, and starts when the last one has been applied.
    """

    _connection: StoreConnection
    _keyed: KeyedSubmits
    _options: SubmitOptions
    _submit: Callable[[NewJob, SubmitOptions], Awaitable[Head]]

    async def store(self, jobs: Sequence[NewJob], *, has_own_ids: bool) -> list[Head]:
        """Return the row of each job. Raises `KeyReused` before it stores any, unless another
        client takes an id meanwhile.
        """
        if self._options.if_queued != "append":
            return await self._store_unless_queued(jobs)
        distinct = distinct_jobs(jobs)
        stored: dict[str, Head] = {}
        if has_own_ids:
            for batch in _batches(distinct):
                stored.update(await self._find(batch))
        new = [job for job in distinct if job.head.id not in stored]
        size = min(max(len(new) // _COMMITS, _COMMIT_JOBS_MIN), _COMMIT_JOBS)
        for is_reserved, run in groupby(new, lambda job: schedule_of(job.head.id) is not None):
            batches = [*_batches([*run], size)]
            for start in range(0, len(batches), _PREPARED_TOGETHER):
                group = batches[start : start + _PREPARED_TOGETHER]
                if is_reserved:
                    stored.update(await self._store_each([*chain(*group)]))
                else:
                    stored.update(await self._store(group))
        return [stored[job.head.id] for job in jobs]

    async def _find(self, jobs: Sequence[NewJob]) -> dict[str, Head]:
        """Return the rows of those jobs that are already stored, by id. Raises `KeyReused`."""
        async with self._connection.time_limit():
            rows = await self._connection.get([keys.head(job.head.id) for job in jobs])
        stored = {}
        for job, row in zip(jobs, rows, strict=True):
            head = None if row is None else Head.of(row.value)
            if head is not None and not head.is_being_deleted:
                job.check_same_as(head)
                stored[head.id] = head
        return stored

    async def _store(self, batches: Sequence[Sequence[NewJob]]) -> dict[str, Head]:
        """Commit batches one after the other, and return the rows of their jobs by id."""
        connection = self._connection
        jobs = [*chain(*batches)]
        async with connection.time_limit():
            times = iter(await self._keyed.next_times([(job, self._options) for job in jobs]))
        applied: list[bool] = []
        writes = [self._write_of(job, next(times)) for job in batches[0]]
        for following in batches[1:]:
            committing = connection.loop.create_task(self._commit(writes))
            try:
                await asyncio.sleep(0)
                writes = [self._write_of(job, next(times)) for job in following]
                applied += await committing
            finally:
                committing.cancel()
        applied += await self._commit(writes)
        stored = {job.head.id: job.head for job in jobs}
        # A write is rejected if its id is taken, perhaps by an attempt of this commit that got no
        # response.
        rejected = [job for job, is_applied in zip(jobs, applied, strict=True) if not is_applied]
        existing = await self._find(rejected)
        missing = [job for job in rejected if job.head.id not in existing]
        return stored | existing | await self._store_each(missing)

    def _write_of(self, job: NewJob, now: float) -> Write:
        job.schedule_as(self._options, now, self._connection)
        return job.write(self._connection.new_row_version())

    async def _commit(self, writes: Sequence[Write]) -> Sequence[bool]:
        async with self._connection.time_limit():
            return await self._connection.commit_now(writes)

    async def _store_each(self, jobs: Sequence[NewJob]) -> dict[str, Head]:
        return {job.head.id: await self._submit(job, self._options) for job in jobs}

    async def _store_unless_queued(self, jobs: Sequence[NewJob]) -> list[Head]:
        """Submit one job for each key: the last for "replace", and the first for "skip". Different
        keys share their commits.
        """
        by_key: dict[str | None, NewJob] = {}
        for job in jobs:
            if self._options.if_queued == "replace" or job.head.key not in by_key:
                by_key[job.head.key] = job
        stored: dict[str | None, Head] = {}
        for batch in _batches([*by_key.values()]):
            work = (self._submit(job, self._options) for job in batch)
            for result in await asyncio.gather(*work, return_exceptions=True):
                if isinstance(result, BaseException):
                    raise result
                stored[result.key] = result
        return [stored[job.head.key] for job in jobs]


def distinct_jobs(jobs: Sequence[NewJob]) -> list[NewJob]:
    """Return the first job with each id. Raises `KeyReused` if a later one is not the same."""
    first: dict[str, NewJob] = {}
    for job in jobs:
        other = first.setdefault(job.head.id, job)
        if other is not job:
            job.check_same_as(other.head)
    return [*first.values()]


def _batches(jobs: Sequence[NewJob], jobs_max: int = _COMMIT_JOBS) -> Iterator[list[NewJob]]:
    batch: list[NewJob] = []
    size = 0
    for job in jobs:
        batch.append(job)
        size += len(job.given.value) + len(job.given.context or b"")
        if len(batch) == jobs_max or size >= _COMMIT_BYTES:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch

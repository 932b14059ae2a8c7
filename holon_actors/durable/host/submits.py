"""Stores the job of a `flows.submit` exactly once.

The write that stores the job also puts a *receipt* among the rows of its submitter. That outlives
the job, and a later attempt of the step returns the id in it.

An engine that has lost the submitter may still have such a write in flight. So the receipt is read
after the row that guards the write, and that row has to exist: an absent one would be absent again
once the job is deleted. A *placeholder* is put there first: a job that is being deleted, which
readers ignore and any engine removes.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

from holon_actors.durable.client import (
    JobStore,
    NewJob,
    SubmitOptions,
    check_flow_name,
    new_job,
    with_origin_tags,
)
from holon_actors.durable.connection import current_engine
from holon_actors.durable.errors import StoreUnavailable
from holon_actors.durable.host.journal import Journal
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.replay import Submission
from holon_actors.durable.rows import Head, JobRows, keys, pack, unpack
from holon_actors.runtime.errors import ExecutionCancelled
from holon_actors.storage.store import ABSENT, Write
from holon_actors.typed_values.setting_checks import check_encodable

__all__ = ["SubmitOnce"]


class _Submitted(Exception):
    """Another attempt has stored the job. The argument is its id."""


class SubmitOnce:
    """One attempt of the step with the idempotency key `step_key`."""

    def __init__(self, journal: Journal, services: JobServices, step_key: str) -> None:
        self._journal = journal
        self._registry = services.registry
        self._connection = services.connection
        self._owner = journal.head.owner
        self._receipt = keys.receipt(journal.head.id, journal.head.nonce, step_key)
        self._has_receipt = False

    async def store(self, submission: Submission) -> str:
        """Return the id of the job. Raises what `DurableEngine.submit` raises for its arguments."""
        try:
            await self._check_receipt()
            options = SubmitOptions.checked("flows.submit", **submission.options)
            head = await self._create(self._job_of(submission, options), options)
        except _Submitted as submitted:
            job_id: str = submitted.args[0]
            return job_id
        if not self._has_receipt:  # the submit has returned a job that was there before
            self._journal.rows.put(self._receipt, pack(head.id))
        return head.id

    def _job_of(self, submission: Submission, options: SubmitOptions) -> NewJob:
        rng = self._connection.rng
        target = submission.target
        job_id: Any = submission.options["id"] or rng.randbytes(16).hex()
        name = self._registry.name_of(target)
        job = new_job(job_id, rng.randbytes(16), target, submission.data, name=name)
        check_flow_name("flows.submit(flow)", job.head.flow)
        check_encodable("flows.submit(id)", job_id)  # it is the step's result
        options.apply_to(job.head)
        job.head.tags = with_origin_tags(options.tags, self._journal.head)
        job.writer = self._write
        return job

    async def _create(self, job: NewJob, options: SubmitOptions) -> Head:
        jobs: JobStore = current_engine.get()._jobs
        while True:
            with suppress(StoreUnavailable):  # a job waits for its store
                return await jobs.create_as(job, options)

    async def _check_receipt(self) -> None:
        """Raise `_Submitted` if there is one, and `ExecutionCancelled` if the job is lost."""
        own = self._journal.head
        wanted = [self._receipt, keys.head(own.id)]
        receipt, row = await self._connection.get(wanted)
        if receipt is not None:
            raise _Submitted(unpack(receipt.value)[0])
        stored = None if row is None else Head.of(row.value)
        is_owned = stored is not None and (stored.nonce, stored.owner) == (own.nonce, self._owner)
        if not is_owned or self._journal.is_fenced:  # its receipts may have been deleted
            raise ExecutionCancelled("flows.submit")

    async def _write(self, head: Head, write: Write) -> bool:
        """Commit the write that stores the job, together with the receipt."""
        if write.expected == ABSENT:
            placeholder = _placeholder(head, write, self._connection.new_row_version())
            if not await self._commit(placeholder):
                return False
            extra_rows = [key for key, _ in placeholder.puts]
            write = write._replace(
                expected=placeholder.stamp, deletes=[*write.deletes, *extra_rows]
            )
            try:
                await self._check_receipt()
            except (_Submitted, ExecutionCancelled):
                await self._commit(write._replace(value=None, puts=(), deletes=extra_rows))
                raise
        else:
            await self._check_receipt()
        with_receipt = write._replace(puts=[*write.puts, (self._receipt, pack(head.id))])
        self._has_receipt = await self._commit(with_receipt)
        if not self._has_receipt:  # it may have been applied without a response
            await self._check_receipt()
        return self._has_receipt

    async def _commit(self, write: Write) -> bool:
        return await self._connection.write(write)


def _placeholder(head: Head, write: Write, row_version: int) -> Write:
    """Return the write that creates the row which guards another write, without a job."""
    deleted = replace(head, status="cancelled", expires_at=0.0, tags=None, span=None)
    if write.key == keys.head(head.id):
        return JobRows(deleted).write(row_version)
    # The row of `if_queued` is deleted with the job that it names, so that is another one.
    deleted.id = f"{head.id}-{row_version:x}"
    own = JobRows(deleted).write(row_version)
    puts = [(own.key, deleted.packed()), *own.puts]
    return Write(write.key, ABSENT, row_version, pack(deleted.id), puts)

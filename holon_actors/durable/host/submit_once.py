"""Stores the job of a `flows.submit` exactly once, although a crash may repeat that step.

The *submitter* is the job whose code calls `flows.submit`. A job's *head* is the row with its
state, and its *nonce* tells it from other jobs with the same id.
"""

from contextlib import suppress
from dataclasses import replace
from hashlib import blake2b
from typing import Any

from holon_actors.durable.client import JobStore
from holon_actors.durable.host.journal import Journal
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.replay import Submission
from holon_actors.persistence.errors import StoreUnavailable
from holon_actors.persistence.rows import Head, JobRows, keys, pack, unpack
from holon_actors.persistence.submits.new_jobs import (
    NewJob,
    SubmitOptions,
    check_flow_name,
    new_job,
    with_origin_tags,
)
from holon_actors.runtime.errors import ExecutionCancelled
from holon_actors.storage.store import ABSENT, Write
from holon_actors.typed_values.setting_checks import check_encodable
from holon_actors.util.current_engine import current_engine


class _Submitted(Exception):
    """Another attempt has stored the job. The argument is its id."""


class SubmitOnce:
    """Stores the job of a `flows.submit` exactly once. It is one attempt of the step with the
    idempotency key `step_key`.

    The write that stores the job also puts a *receipt* among the rows of its submitter. That
    outlives the job, and a later attempt of the step returns the id in it.

    An engine that has lost the submitter may still have such a write in flight. So the receipt is
    read after the row that guards the write, and that row has to exist: an absent one would be
    absent again once the job is deleted. A *placeholder* is put there first: a job that is being
    deleted, which readers ignore and any engine removes.
    """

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
        """Return the job to store. Its write will go through `_write`, which adds the receipt."""
        rng = self._connection.rng
        target = submission.target
        # All attempts write the same row, so that a later one replaces an earlier placeholder.
        job_id: Any = submission.options["id"] or blake2b(self._receipt, digest_size=16).hexdigest()
        name = self._registry.name_of(target)
        job = new_job(job_id, rng.randbytes(16), target, submission.data, name=name)
        check_flow_name("flows.submit(flow)", job.head.flow)
        check_encodable("flows.submit(id)", job_id)  # The id is stored as the step's result.
        options.apply_to(job.head)
        job.head.tags = with_origin_tags(options.tags, self._journal.head)
        job.writer = self._write
        return job

    async def _create(self, job: NewJob, options: SubmitOptions) -> Head:
        jobs: JobStore = current_engine.get()._jobs
        while True:
            with suppress(StoreUnavailable):  # A job outlasts an outage, so this retries.
                return await jobs.create_as(job, options)

    async def _check_receipt(self) -> None:
        """Raise `_Submitted` if the step has a receipt, and `ExecutionCancelled` if this engine has
        lost the submitting job.
        """
        submitter = self._journal.head
        row_keys = [self._receipt, keys.head(submitter.id)]
        receipt, row = await self._connection.get(row_keys)
        if receipt is not None:
            raise _Submitted(unpack(receipt.value)[0])
        stored = None if row is None else Head.of(row.value)
        is_owned = stored is not None and (stored.nonce, stored.owner) == (
            submitter.nonce,
            self._owner,
        )
        # The receipts of a lost job may have been deleted, so a missing one proves nothing.
        if not is_owned or self._journal.is_fenced:
            raise ExecutionCancelled("flows.submit")

    async def _write(self, head: Head, write: Write) -> bool:
        """Commit the write that stores the job, together with the receipt."""
        if write.expected == ABSENT:
            placeholder = _placeholder(head, write, self._connection.new_row_version())
            if not await self._connection.write(placeholder):
                return False
            extra_rows = [key for key, _ in placeholder.puts]
            write = write._replace(
                expected=placeholder.stamp, deletes=[*write.deletes, *extra_rows]
            )
            try:
                await self._check_receipt()
            except _Submitted, ExecutionCancelled:
                await self._connection.write(
                    write._replace(value=None, puts=(), deletes=extra_rows)
                )
                raise
        else:
            await self._check_receipt()
        with_receipt = write._replace(puts=[*write.puts, (self._receipt, pack(head.id))])
        self._has_receipt = await self._connection.write(with_receipt)
        if not self._has_receipt:  # The write may have been applied although its response was lost.
            await self._check_receipt()
        return self._has_receipt


def _placeholder(head: Head, write: Write, row_version: int) -> Write:
    """Return the write that creates the row which guards another write, without a job."""
    deleted = replace(head, status="cancelled", expires_at=0.0, tags=None, span=None)
    if write.key == keys.head(head.id):
        return JobRows(deleted).write(row_version)
    # The guard is the row of `if_queued`, which is deleted with the job that it names. So it names
    # a placeholder with another id.
    deleted.id = f"{head.id}-{row_version:x}"
    puts = JobRows(deleted).puts(row_version)
    return Write(write.key, ABSENT, row_version, pack(deleted.id), puts)

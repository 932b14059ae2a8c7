"""Cancels, resumes or terminates a job together with its descendants."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence

from holon_actors.durable.client.new_jobs import cancelled_child
from holon_actors.durable.client.outcomes import not_found
from holon_actors.durable.client.records import read_records, records_to_stop
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import (
    Head,
    JobRows,
    Peers,
    Record,
    Resumption,
    keys,
    life_cycle,
    request_to,
    share_places,
)
from holon_actors.jobs import FINISHED

__all__ = [
    "cancel_job",
    "find_job",
    "plan_resume",
    "read_peers",
    "resume_tree",
    "terminate_tree",
    "write_resumes",
]

_AT_ONCE = 256  # descendants that are terminated


async def find_job(connection: StoreConnection, job_id: str) -> JobRows:
    """Return a job. Raises `JobNotFound`."""
    (row,) = await connection.get_job(job_id)
    job = None if row is None else JobRows.of(row)
    if job is None or job.head.is_being_deleted:
        raise not_found(job_id)
    return job


async def _children_of(
    connection: StoreConnection, records: Sequence[Record]
) -> dict[Record, JobRows | None]:
    rows = await connection.get([keys.head(record.child or "") for record in records])
    return {record: row and JobRows.of(row) for record, row in zip(records, rows, strict=True)}


async def read_peers(connection: StoreConnection) -> Peers:
    """Return the running engines."""
    snapshot = await connection.read([keys.under(keys.LEASES)])
    return Peers.of(snapshot.rows[0], snapshot.now)


# --- cancelling ---


async def cancel_job(
    connection: StoreConnection, job: JobRows, retention_s: float
) -> tuple[Head, bool]:
    """Store the request to cancel a job, which passes it on to its children. One that has not
    started is cancelled at once. Returns its row, and False if it was finished or cancelled before.
    """
    while True:
        head = job.head
        row_version = connection.new_row_version()
        if head.status in FINISHED or head.stopping:
            return head, False
        if head.owner is not None and not life_cycle.has_no_effects(head):
            request = keys.messages(head.id, head.nonce)
            return head, await connection.write(request_to(head, request, row_version))
        records = None
        if head.status == "paused":
            records = await records_to_stop(connection, head, await read_peers(connection))
        job.wake(connection.now(), retention_s, cancel=True, records=records)
        if await connection.write(job.write(row_version)):
            return head, True
        (row,) = await connection.get([keys.head(head.id)])
        if row is None or (job := JobRows.of(row)).head.nonce != head.nonce:
            return head, False


# --- resuming ---


async def resume_tree(connection: StoreConnection, job_id: str, *, force: bool) -> Head:
    """Queue a failed or paused job again, and the descendants that it depends on. Of any other
    unfinished job, it resumes the paused descendants. Raises `ConfigError` and `JobNotFound`.
    """
    while True:
        job = await find_job(connection, job_id)
        if all(await write_resumes(connection, [await plan_resume(connection, job, force=force)])):
            return job.head


async def write_resumes(
    connection: StoreConnection, plans: Sequence[Sequence[Sequence[JobRows]]]
) -> list[bool]:
    """Carry out plans in their order. The result for one is False if a job of it has changed.

    Children go first, so that a parent never finds the old outcome of one.
    """
    applied = [True] * len(plans)
    for depth in reversed(range(max(map(len, plans), default=0))):
        jobs = [
            (at, job)
            for at, plan in enumerate(plans)
            if applied[at] and depth < len(plan)
            for job in plan[depth]
        ]
        writes = [connection.write(job.write(connection.new_row_version())) for _, job in jobs]
        for (at, _), is_applied in zip(jobs, await asyncio.gather(*writes), strict=True):
            applied[at] &= is_applied
    return applied


async def plan_resume(
    connection: StoreConnection, job: JobRows, *, force: bool
) -> list[list[JobRows]]:
    """Return the changed jobs by their depth, without writing anything."""
    if job.head.key is not None and job.head.parent is not None:
        share_places(job.head, await _if_in_progress(connection, *job.head.parent))
    changed = []
    generation = [job]
    while generation:
        following = []
        changed.append([each for each in generation if _has_stopped(each.head) or each.needs_write])
        for each in generation:
            following += await _prepare_resume(connection, each, force=force)
        generation = following
    return changed


async def _if_in_progress(connection: StoreConnection, job_id: str, nonce: bytes) -> Head | None:
    (row,) = await connection.get([keys.head(job_id)])
    if row is None or (head := Head.of(row.value)).nonce != nonce:
        return None
    return head if life_cycle.is_in_progress(head) else None


async def _prepare_resume(
    connection: StoreConnection, job: JobRows, *, force: bool
) -> list[JobRows]:
    """Change a job if it has stopped. Returns the children that may have to change too."""
    records = await read_records(connection, job.head.id)
    running = await _children_of(connection, [each for each in records if each.has_open_child])
    following = [
        child
        for child in running.values()
        if child is not None and child.head.status not in FINISHED
        if child.head.status == "paused" or child.head.has_children
    ]
    if _has_stopped(job.head):
        resumption = Resumption(job, records, force=force)
        failed = await _children_of(connection, resumption.failed_children)
        for record, child in failed.items():
            if child is None:
                continue
            is_queued = child.head.starts_again and child.head.status == "queued"
            if is_queued or resumption.resumes_child(record, child.head):
                share_places(child.head, job.head)
                following.append(child)
        heads = {record: child.head if child else None for record, child in failed.items()}
        resumption.apply(heads, connection.now())
        later = [each for each in records if each.resume_with_force is False]
        for child in (await _children_of(connection, later)).values():
            if child is not None and child.head.status == "failed":
                await plan_resume(connection, child, force=False)  # it raises if that needs force
    return following


def _has_stopped(head: Head) -> bool:
    return head.status in FINISHED or head.status == "paused"


# --- terminating ---


async def terminate_tree(connection: StoreConnection, job_id: str, retention_s: float) -> Head:
    """Finish a job and its descendants as cancelled. Raises `JobNotFound`.

    Parents go first, or they would handle the cancellation of their children. Each write also asks
    the children to terminate, so engines complete the work if this call is interrupted.
    """
    head, records = await _terminate(connection, await find_job(connection, job_id), retention_s)
    pending = deque((head, record) for record in records)
    while pending:
        batch = [pending.popleft() for _ in range(min(len(pending), _AT_ONCE))]
        work = [_terminate_child(connection, *each, retention_s) for each in batch]
        for child, records in await asyncio.gather(*work):
            pending += ((child, record) for record in records)
    return head


async def _terminate(
    connection: StoreConnection, job: JobRows, retention_s: float
) -> tuple[Head, list[Record]]:
    """Finish a job, unless it has finished. Returns it with the records of its open children."""
    while True:
        head = job.head
        records = await read_records(connection, head.id)
        if head.status not in FINISHED:
            job.terminate(records, connection.now(), retention_s)
            if not await connection.write(job.write(connection.new_row_version())):
                # Its owner may always be quicker, and then terminates the job itself.
                key = keys.termination(head.id, head.nonce)
                await connection.write(request_to(head, key, connection.new_row_version()))
                job = await find_job(connection, head.id)
                continue
        return head, [record for record in records if record.has_open_child]


async def _terminate_child(
    connection: StoreConnection, parent: Head, record: Record, retention_s: float
) -> tuple[Head, list[Record]]:
    while True:
        child = (await _children_of(connection, [record]))[record]
        if child is not None:
            return await _terminate(connection, child, retention_s)
        child = cancelled_child(parent, record, connection.now(), retention_s)
        if await connection.write(child.write(connection.new_row_version())):
            return child.head, []

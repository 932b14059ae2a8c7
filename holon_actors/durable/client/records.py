"""Reads the *records* of a job: one row for each of its steps, waits and children.

A *replay* runs a job's code again and takes the results of its steps from the records, in order to
continue the job. A client needs the records to describe, resume or stop a job. A job's own row is
its *head*, and `Peers` are the running engines.
"""

from __future__ import annotations

from holon_actors.durable.connection import SharedReads, StoreConnection
from holon_actors.durable.rows import (
    Head,
    JobInput,
    JobRecord,
    OutputState,
    Peers,
    keys,
    output_rows,
)
from holon_actors.storage.store import Range


async def read_records(connection: StoreConnection, job_id: str) -> list[JobRecord]:
    """Return the records of a job. They lack the results that are large."""
    records = []
    record_range = keys.under(keys.records(job_id))
    async for rows in connection.scan(record_range):
        for row in rows:
            record = JobRecord.of(row.value)
            record.data = record.inline
            records.append(record)
    return records


async def read_job(
    connection: StoreConnection, reads: SharedReads, job_id: str
) -> tuple[JobInput | None, list[JobRecord], OutputState | None]:
    """Return the input and the records of a job, and the state of its output. A job without records
    needs only the shared read, because separate reads for many claimed jobs would delay the next
    poll.
    """
    state_key = output_rows.state_key(job_id)
    state_and_input = Range(state_key, keys.job_input(job_id) + b"\x00")
    rows, first = (await reads.read(state_and_input, keys.under(keys.records(job_id), 1))).rows
    records = await read_records(connection, job_id) if first else []
    job_input = None
    state = None
    if rows and rows[-1].key != state_key:
        job_input = JobInput.of(rows[-1].value)
    if rows and rows[0].key == state_key:
        state = OutputState.of(rows[0].value)
    return job_input, records, state


async def records_to_stop(
    connection: StoreConnection, head: Head, peers: Peers
) -> list[JobRecord] | None:
    """Return the records of a paused job that is cancelled, if no engine could run its cleanup."""
    if head.status != "paused" or head.stopping or peers.can_run(head.flow):
        return None
    if head.parent is not None and await _has_engine_above(connection, head, peers):
        return None
    return await read_records(connection, head.id)


async def _has_engine_above(connection: StoreConnection, head: Head, peers: Peers) -> bool:
    """Return whether an engine has the flow of an ancestor. Such an engine also runs the children
    of that flow, even if it has not registered them.
    """
    while head.parent is not None:
        (row,) = await connection.get([keys.head(head.parent[0])])
        if row is None:
            return False
        head = Head.of(row.value)
        if peers.can_run(head.flow):
            return True
    return False

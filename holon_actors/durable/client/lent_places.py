"""Lets a job lend its place to a job whose result it awaits, if that could otherwise never start.

A *place* is the right to be one of the `key_concurrency` jobs of a key that run at once. A flow and
its variants share their places, so a job that awaits its variant may be the one that holds it back.

The waiting job notes its wait in the row of its place, where all engines see it. Once all places
are held by jobs that wait like this, the earliest awaited job starts without a place of its own.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from contextvars import Context
from typing import NamedTuple

from holon_actors.durable.client.job_trees import find_job
from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED, JobNotFound
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Head, JobRows, QueueState, keys, pack, unpack
from holon_actors.storage.store import Row, Write

_CHECK_MIN_S = 0.1
_CHECK_MAX_S = 2.0


class _Place(NamedTuple):
    row: Row
    holder: str
    nonce: bytes
    # For each awaited job, the job that waits: the holder, or one that the place is lent to.
    waiters: dict[str, str]

    @classmethod
    def of(cls, row: Row) -> _Place:
        holder, nonce, *waits = unpack(row.value)
        return cls(row, holder, nonce, dict(waits))

    def is_blocked(self, user: str, unfinished: Mapping[str, JobRows]) -> bool:
        """Return whether a user of the place waits only for jobs that cannot go on without one."""
        awaited = [job.head for key, job in unfinished.items() if self.waiters.get(key) == user]
        return bool(awaited) and all(
            _is_held(head) or self.is_blocked(head.id, unfinished) for head in awaited
        )


def _is_held(head: Head) -> bool:
    return head.status == "queued" and head.owner is None and head.needs_place


async def lend_place(connection: StoreConnection, waiter: str, key: str, awaited: str) -> None:
    """Watch the job `awaited` until it starts. `waiter` is a running job that has `key`."""
    delay_s = _CHECK_MIN_S
    with suppress(JobNotFound, ConfigError):  # The wait for the result reports these.
        while True:
            is_due = asyncio.Event()
            timer = connection.call_later(delay_s, is_due.set, Context())
            try:
                await is_due.wait()
            finally:
                timer.cancel()
            head = (await find_job(connection, awaited)).head
            if head.key != key or not _is_held(head):
                return
            while not await _check(connection, waiter, key, head):
                pass  # Another wait has changed the row first.
            delay_s = min(2 * delay_s, _CHECK_MAX_S)


async def _check(connection: StoreConnection, waiter: str, key: str, awaited: Head) -> bool:
    """Note the wait. If it is noted already, lend a place if all of them are blocked. Returns
    False if the wait has still to be noted.
    """
    (queue,) = await connection.get([keys.key_queue(awaited.flow, key)])
    state = QueueState() if queue is None else QueueState.of(queue.value)
    limit = state.limits[0] if state.limits else None
    if limit is None:
        return True
    family = sorted({awaited.flow, *state.siblings})
    snapshot = await connection.read([keys.under(keys.places(flow, key)) for flow in family])
    places = [_Place.of(row) for rows in snapshot.rows for row in rows]
    rows = await connection.get([keys.head(job) for place in places for job in place.waiters])
    jobs = [JobRows.of(row) for row in rows if row is not None]
    unfinished = {job.head.id: job for job in jobs if job.head.status not in FINISHED}

    own_place, user = await _place_used_by(connection, waiter, places)
    if own_place is None:
        return True
    version = connection.new_row_version()
    if awaited.id not in own_place.waiters:
        waits = [[job, by] for job, by in own_place.waiters.items() if job in unfinished]
        value = pack(own_place.holder, own_place.nonce, *waits, [awaited.id, user])
        return await connection.write(Write(own_place.row.key, own_place.row.stamp, version, value))
    if sum(place.is_blocked(place.holder, unfinished) for place in places) >= limit:
        # All waiting jobs choose the same job, so only one starts.
        held = [job for job in unfinished.values() if _is_held(job.head)]
        earliest = min(held, key=lambda job: (job.head.due_at or job.head.created_at, job.head.id))
        earliest.head.shared_places = family
        await connection.write(earliest.write(version))
    return True


async def _place_used_by(
    connection: StoreConnection, job_id: str, places: list[_Place]
) -> tuple[_Place | None, str]:
    """Return the place in which a job runs, and the job or ancestor that has got that place."""
    while True:
        held = [place for place in places if place.holder == job_id]
        borrowed = [place for place in places if job_id in place.waiters]
        if held or borrowed:
            return (held or borrowed)[0], job_id
        parent = (await find_job(connection, job_id)).head.parent_job
        if parent is None:
            return None, job_id
        job_id = parent.id

"""Measures the queue of a flow, with the jobs that keys and limits hold back."""

from __future__ import annotations

from holon_actors.durable.client.unreadable import Unreadable
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import keys, unpack
from holon_actors.storage.store import Range

__all__ = ["measure_queue"]

_OLDEST = 200  # jobs that are read


async def measure_queue(connection: StoreConnection, flow: str) -> tuple[int, float]:
    """Return the number of jobs that are due and wait in the store, and the longest wait among the
    oldest of those that are held back.
    """
    lanes = keys.LANES + keys.text(flow)
    held: list[Range] = [keys.under(keys.backlog(flow))]
    start = lanes
    while True:
        wanted = Range(start, keys.after(lanes), 1)
        (rows,) = (await connection.read([wanted])).rows
        if not rows:
            break
        lane = keys.lane_of(rows[0].key)
        held += [] if keys.has_turns(lane) else [keys.under(lane)]
        start = keys.after(lane)
    snapshot = await connection.read(
        [keys.under(keys.listed("queued", flow), _OLDEST), keys.under(keys.backlog(flow), _OLDEST)],
        [keys.under(keys.queue(flow)), *held],
    )
    oldest = snapshot.rows[0] if any(snapshot.counts[1:]) else ()
    wanted_heads = [keys.head(unpack(row.value)[0]) for row in oldest]
    found = await connection.get(wanted_heads)
    heads = [job.head for job in map(Unreadable().job_of, found) if job is not None]
    times = [head.held_at if head.held_by else head.ready_at for head in heads]
    times += [unpack(row.value)[2] for row in snapshot.rows[1]]  # also of jobs that are "waiting"
    return sum(snapshot.counts), snapshot.now - min(filter(None, times), default=snapshot.now)

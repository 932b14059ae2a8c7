"""Finds the paused descendant that keeps a job from finishing."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Head, keys, unpack
from holon_actors.jobs import FINISHED

__all__ = ["with_paused_children"]

_PAGE = 100


async def with_paused_children(connection: StoreConnection, heads: Sequence[Head]) -> list[Head]:
    """Return the rows of jobs as callers see them. One with a paused descendant keeps its status,
    and has the reason "child-paused".
    """
    found = list(heads)
    parents = [
        (at, head)
        for at, head in enumerate(heads)
        if head.has_children and head.status not in (*FINISHED, "paused")
    ]
    for start in range(0, len(parents), _PAGE):
        page = parents[start : start + _PAGE]
        ranges = [keys.under(keys.paused_in(head.tree), 1) for _, head in page]
        for (at, head), rows in zip(page, (await connection.read(ranges)).rows, strict=True):
            if rows and (child := await _first_below(connection, head)) is not None:
                detail = f"job {child.id!r} is paused ({child.pause_reason}): {child.error}"
                found[at] = replace(
                    head, pause_reason="child-paused", error=detail, step=child.step
                )
                found[at].paused_child = child.id
    return found


async def _first_below(connection: StoreConnection, ancestor: Head) -> Head | None:
    async for rows in connection.scan(keys.under(keys.paused_in(ancestor.tree)), _PAGE):
        for row in rows:
            child = await _settled_job(connection, *unpack(row.value))
            job = child if child is not None and child.status == "paused" else None
            while job is not None and job.nonce != ancestor.nonce:
                job = await _settled_job(connection, *job.parent) if job.parent else None
            if job is not None and job is not child:
                return child
    return None


async def _settled_job(connection: StoreConnection, job_id: str, nonce: bytes) -> Head | None:
    """Return a job, unless it is about to pass on a cancellation, which would end the pause."""
    row, request = await connection.get([keys.head(job_id), keys.messages(job_id, nonce)])
    if row is None:
        return None
    head = Head.of(row.value)
    if head.stopping:
        return head if head.status in ("waiting", "paused") and head.ready_at is None else None
    return head if request is None else None

"""Puts the results of a job together."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from math import inf
from typing import Any

from holon_actors.distributed.client.client_actor import Contact
from holon_actors.distributed.client.open_job import AtWorker, OpenedJob
from holon_actors.distributed.client.reducers import applied, known_by_name
from holon_actors.distributed.kept import ReadKept
from holon_actors.distributed.packed import unpack
from holon_actors.distributed.slices import joining
from holon_actors.jobs import JobError


async def result_of(
    contact: Contact, job: OpenedJob, changed: Callable[[], None] | None = None
) -> Any:
    """Wait for the end of a job and return its result. Raises its error. `changed` is called
    whenever results have come.
    """
    while True:
        while not job.is_over:
            before = job.received.count
            job.changed.clear()
            await contact.wait_changed(job)
            if changed is not None and job.received.count != before:
                changed()
        job.check()
        kept = [first for first, (_, part) in job.results.items() if type(part) is AtWorker]
        if not kept:
            break
        for first in kept:
            if _is_kept(job, first):  # else the job runs again, or another task has fetched it
                await _fetch(contact, job, first)
    parts = [part for _, (_, part) in sorted(job.results.items())]
    if job.opened.gives_list:
        return [result for part in parts for result in part]
    if job.opened.slice_of is None:
        return parts[0][0]  # one task, with the whole input
    reduce = job.reduce or known_by_name(job.opened.reduce, job.opened.id)
    if reduce is not None:
        return applied(reduce, parts)
    return await joined(parts, job.opened.flow)


def _is_kept(job: OpenedJob, first: int) -> bool:
    return first in job.results and isinstance(job.results[first][1], AtWorker)


async def _fetch(contact: Contact, job: OpenedJob, first: int) -> None:
    """Get a result from its worker. If it is lost, the job is not over any more."""
    stop, part = job.results[first]
    results = await contact.ask(ReadKept(job.opened.id, part.start, part.stop), inf)
    if job.results.get(first) != (stop, part):
        return  # another task has fetched it, or has found it lost
    if results is None:
        job.start_over()
        contact.follow(job)
        return
    value = unpack(results)
    is_slice = job.opened.slice_of is not None
    job.results[first] = stop, value if is_slice else value[first - part.start : stop - part.start]


async def joined(parts: list[Any], flow: str) -> Any:
    """Return the results of all slices in order, as one. Raises `JobError` if they are no lists."""
    for part in parts:
        is_named = isinstance(part, tuple) and hasattr(part, "_fields")
        if not hasattr(part, "__len__") or isinstance(part, Mapping | set | frozenset) or is_named:
            raise JobError(
                f"flow {flow!r} returns a {type(part).__name__} for each slice: specify how to"
                " combine the results, for example with reduce=sum"
            )
    steps = joining(parts or [[]])
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value
        await asyncio.sleep(0)  # links would go down if a gigabyte was copied at once

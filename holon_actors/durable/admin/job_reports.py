"""The input, progress and output of jobs, for tools that do not have the user's classes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from holon_actors.durable.admin.plain_values import plain_of
from holon_actors.durable.admin.secret_flows import read_secret_flows, shown_input
from holon_actors.durable.client import JobStore
from holon_actors.durable.rows import output_rows, unpack

__all__ = ["plain_input", "plain_progress", "plain_value"]


def plain_value(data: bytes) -> Any:
    """Return a stored value as JSON data, or as a string with the reason why it is unreadable."""
    return plain_of(data).value


async def plain_input(jobs: JobStore, job_id: str, flow: str) -> Any:
    """Return the input of a job, or a mask if it may have a secret."""
    data = await jobs.input_of(job_id)
    if data is None:
        return None
    return shown_input(data, flow, await read_secret_flows(jobs.connection)).value


async def plain_progress(jobs: JobStore, ids: Sequence[str]) -> list[Any]:
    """Return the progress of each job, with one read."""
    rows = await jobs.connection.get([*map(output_rows.progress_key, ids)])
    return [row and plain_value(unpack(row.value)[0]) for row in rows]

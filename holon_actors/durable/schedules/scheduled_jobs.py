"""The jobs of schedules, whether an engine declares them or a client has stored them."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from datetime import datetime
from typing import Any

from holon_actors.durable.client import NewJob, SubmitOptions
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Head, Times, moment_of
from holon_actors.flows import Flow
from holon_actors.flows._function import FunctionBody
from holon_actors.flows.shape import entry_of
from holon_actors.jobs import FINISHED

BATCH_BYTES = 4 << 20  # of the inputs in one commit

_log = logging.getLogger("holon_actors.durable")


def default_input(flow: Flow[Any, Any], times: Times, time: int) -> datetime | None:
    """Return the input of a job whose schedule has none: its time, if the flow has a parameter."""
    body = entry_of(flow).body
    if isinstance(body, FunctionBody) and body.parameters.shape == "none":
        return None
    return moment_of(time, times.zone)


def warn_if_time_replaces_default(schedule: str, flow: Flow[Any, Any], warned: set[str]) -> None:
    """Warn about a schedule without input, unless its name is in `warned`, to which it is added."""
    body = entry_of(flow).body
    if schedule in warned or not isinstance(body, FunctionBody):
        return
    for name in {*body.parameters.positional[:1]} - body.parameters.required:
        warned.add(schedule)
        _log.warning(
            "schedule %r has no input=, so its due time replaces the default of the parameter %r"
            " of flow %r: pass input=Args() to keep the default",
            schedule,
            name,
            flow.meta.name,
        )


def holds_up_schedule(head: Head) -> bool:
    """Return whether the next job of a schedule without `overlap` has to wait for this one."""
    return head.status not in (*FINISHED, "paused")


def rows_of_jobs(
    jobs: Iterable[NewJob], options: SubmitOptions, connection: StoreConnection, row_version: int
) -> list[tuple[bytes, bytes]]:
    """Return the rows of jobs that are due now, for one write that their schedule's row guards."""
    rows: dict[bytes, bytes] = {}  # jobs with a key share a notice
    for job in jobs:
        options.apply_to(job.head)
        job.schedule(connection.ordered(connection.in_seconds(0)), timeout_s=options.timeout_s)
        rows.update(job.puts(row_version))
    return list(rows.items())

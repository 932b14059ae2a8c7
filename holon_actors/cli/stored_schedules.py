"""What `holon schedules` does with a store. Each function prints its output."""

from typing import Any

import click

from holon_actors.cli.output.job_views import time_text
from holon_actors.cli.output.reporting import note
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import json_line, visible
from holon_actors.cli.output.writing import terminal_width
from holon_actors.cli.store_client import responding
from holon_actors.durable import DurableEngine, Schedule, ScheduleInfo

_PAGE = 1_000


async def list_schedules(
    engine: DurableEngine,
    timeout_s: float,
    *,
    as_json: bool,
    limit: int | None = None,
    prefix: str = "",
    after: str | None = None,
) -> None:
    """List the schedules. The time limit is for each page."""
    schedules: list[ScheduleInfo] = []
    while limit is None or len(schedules) < limit:
        size = _PAGE if limit is None else min(_PAGE, limit - len(schedules))
        cursor = schedules[-1] if schedules else after
        async with responding(engine, timeout_s):
            page = await engine.schedules(size, prefix=prefix, after=cursor)
        schedules += page
        if len(page) < size:
            break
    if as_json:
        click.echo(json_line(schedules))
    else:
        click.echo(table_text([*map(_row_of, schedules)], of="schedules", width=terminal_width()))


def _row_of(schedule: ScheduleInfo) -> dict[str, Any]:
    """Return a schedule as a row. It has no next time if no running engine fires it."""
    return {
        "name": schedule.name,
        "flow": schedule.flow,
        "when": schedule.expression,
        "tz": schedule.tz,
        "active": schedule.active,
        "next": time_text(schedule.next_at) if schedule.active and schedule.next_at else None,
        "last job": schedule.last_job,
        "missed": schedule.missed,
        "kind": "stored" if schedule.stored else "declared",
    }


async def put_schedule(
    engine: DurableEngine, timeout_s: float, schedule: Schedule, *, as_json: bool
) -> None:
    """Store a schedule, and warn if no engine fires it."""
    async with responding(engine, timeout_s):
        await engine.put_schedule(schedule)
        matches = await engine.schedules(1, prefix=schedule.name)
    info = next((match for match in matches if match.name == schedule.name), None)
    next_at = None if info is None else info.next_at
    if as_json:
        click.echo(json_line({"name": schedule.name, "next_at": next_at}))
        return
    due = "" if next_at is None else f", next due at {time_text(next_at)}"
    click.echo(visible(f"stored {schedule.name}{due}"))
    if info is not None and not info.active:
        note(f"warning: no running engine has the flow {info.flow!r}")


async def delete_schedule(
    engine: DurableEngine, timeout_s: float, name: str, *, as_json: bool
) -> bool:
    """Delete a schedule. Returns whether there was one."""
    async with responding(engine, timeout_s):
        was_there = await engine.delete_schedule(name)
    if as_json:
        click.echo(json_line({"name": name, "deleted": was_there}))
    elif was_there:
        click.echo(visible(f"deleted {name}"))
    else:
        note(f"error: the store has no schedule {name!r}")
    return was_there

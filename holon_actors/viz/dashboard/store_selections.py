"""The commands of the page for many jobs: those with some ids, or all that match a filter.

A command is `{"do": "resume_many" or "cancel_many", "dry_run": BOOL}` with either `ids` or
`filter`. The page first counts with a dry run, and passes the time of that as `until`, so that a
job that is submitted while the user reads the confirmation is left alone.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from holon_actors.durable.admin import Search, resume_selected, selected_by
from holon_actors.durable.client import JobFilter, JobStore
from holon_actors.jobs import STATUSES

__all__ = ["carry_out", "is_command", "search_of"]

_FILTERS = frozenset({"prefix", "status", "flow", "key", "tag"})


def search_of(query: Mapping[str, str], after: bytes = b"") -> Search:
    """Return the search for the filters of the page. Raises `ValueError`."""
    status = query.get("status") or None
    if status not in (None, *STATUSES):
        raise ValueError(f"status must be one of {', '.join(STATUSES)}, not {status!r}")
    flow, key, tag = (query.get(name) or None for name in ("flow", "key", "tag"))
    return Search(query.get("prefix", ""), status, flow, after, key=key, tag=tag)


def is_command(command: Any) -> bool:
    """Return whether a command is for many jobs."""
    return isinstance(command, Mapping) and command.get("do") in ("resume_many", "cancel_many")


async def carry_out(jobs: JobStore, command: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `count` of the changed jobs, and how many were `refused`. Raises `ValueError`."""
    dry_run, until = command.get("dry_run"), command.get("until")
    is_time = isinstance(until, (int, float)) and 0 <= until < 1e12
    if not isinstance(dry_run, bool) or not (until is None or is_time):
        raise ValueError("not a valid command")
    selected = replace(await _selected(jobs, command), until=until)
    if command["do"] == "cancel_many":
        return {"count": await jobs.selections.cancel_all(selected, dry_run=dry_run), "refused": 0}
    found = await resume_selected(jobs, selected, dry_run=dry_run)
    return {
        "count": len(found.resumed),
        "refused": len(found.refused),
        "refusal": found.refused[0]["message"] if found.refused else None,
    }


async def _selected(jobs: JobStore, command: Mapping[str, Any]) -> JobFilter:
    match command.get("ids"), command.get("filter"):
        case list(ids), None if all(isinstance(each, str) for each in ids):
            return JobFilter(ids=frozenset(ids))
        case None, dict(query) if _is_filter(query):
            return await selected_by(jobs, search_of(query))
    raise ValueError(f"the command needs either ids, or a filter by {', '.join(sorted(_FILTERS))}")


def _is_filter(query: Mapping[str, Any]) -> bool:
    """An unknown or empty condition would otherwise select more jobs than were meant."""
    are_strings = all(isinstance(each, str) and each for each in query.values())
    return bool(query) and query.keys() <= _FILTERS and are_strings

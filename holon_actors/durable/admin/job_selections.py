"""Resumes or cancels the jobs that an operator has selected: by their ids, or by a search."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from holon_actors.durable.admin.job_search import Search, find_jobs
from holon_actors.durable.client import JobFilter, JobStore, plan_resume
from holon_actors.errors import ConfigError

__all__ = ["Resumed", "check_resumable", "resume_selected", "selected_by"]

_PAGE = 1_000


@dataclass(slots=True)
class Resumed:
    """The ids of the resumed jobs, and the `id` and `message` of each job that needs `force`."""

    resumed: list[str] = field(default_factory=list)
    refused: list[dict[str, str]] = field(default_factory=list)


async def resume_selected(
    jobs: JobStore, selected: JobFilter, *, force: bool = False, dry_run: bool = False
) -> Resumed:
    """Resume the failed and paused jobs of a selection, oldest first."""
    found = Resumed()

    def report(job_id: str, refusal: ConfigError | None) -> None:
        if refusal is None:
            found.resumed.append(job_id)
        else:
            found.refused.append({"id": job_id, "message": str(refusal)})

    await jobs.selections.resume_all(selected, force=force, dry_run=dry_run, report=report)
    return found


async def check_resumable(jobs: JobStore, job_id: str, *, force: bool) -> None:
    """Raise what `resume` would raise, and change nothing."""
    await plan_resume(jobs.connection, await jobs.find(job_id), force=force)


async def selected_by(jobs: JobStore, search: Search) -> JobFilter:
    """Return the filter for the jobs on all pages of a search."""
    if not search.prefix:
        return search.filter
    ids = set[str]()
    after: bytes | None = b""
    while after is not None:
        async with jobs.connection.time_limit():
            page = await find_jobs(jobs, replace(search, after=after, limit=_PAGE))
        ids.update(head.id for head in page.heads)
        after = page.next
    return replace(search.filter, ids=frozenset(ids))

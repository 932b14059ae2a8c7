"""Resumes, retries or cancels many durable jobs, and only those that the user has confirmed.

A dry run counts the jobs, and returns a short digest of each. The page sends those back with the
command. So a job that comes to match while the user reads the confirmation is left alone, and the
two requests may reach different processes.
"""

from base64 import urlsafe_b64encode
from collections.abc import Mapping
from dataclasses import replace
from hashlib import blake2b
from typing import Any

from holon_actors.durable.admin import SEARCH_FIELDS, Head, resume_selected, search_of, selected_by
from holon_actors.durable.client import RESUMABLE, JobFilter, JobStore
from holon_actors.jobs import FINISHED

_COMMANDS = ("resume_many", "cancel_many", "retry_many")
_JOBS_MAX = 100_000  # The digests of so many jobs fit into the body of a request.
_DIGEST_BYTES = 6


def is_for_many_jobs(command: Mapping[str, Any]) -> bool:
    """Return whether a command is for many jobs."""
    return command.get("do") in _COMMANDS


async def change_many_jobs(jobs: JobStore, command: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `count` of the changed jobs, and how many were `refused`. Raises `ValueError`.

    A command has `do`, a boolean `dry_run`, either `ids` or `filter`, and perhaps the `digests` of
    a dry run. That returns also how many of the newest jobs it has `left_out`.
    """
    dry_run = command.get("dry_run")
    confirmed = command.get("digests")
    if not (isinstance(dry_run, bool) and isinstance(confirmed, str | None)):
        raise ValueError("not a valid command")  # The page shows a `ValueError`.
    selected = _narrow(await _read_filter(jobs, command), command["do"])
    digests: dict[str, str] = {}
    async for heads in jobs.listed.pages(selected):
        digests |= {head.id: _digest(head) for head in heads}
    ids = list(digests)[-_JOBS_MAX:]  # The pages start with the newest job.
    if confirmed is not None:
        wanted = set(confirmed.split())
        ids = [job_id for job_id, digest in digests.items() if digest in wanted]
    selected = replace(selected, ids=frozenset(ids))

    response: dict[str, Any] = {"refused": 0}
    if command["do"] == "cancel_many":
        response["count"] = await jobs.selections.cancel_all(selected, dry_run=dry_run)
    elif command["do"] == "retry_many":
        response["count"] = await jobs.selections.retry_now(selected, dry_run=dry_run)
    else:
        outcome = await resume_selected(jobs, selected, dry_run=dry_run)
        ids = outcome.resumed
        refusal = outcome.refused[0]["message"] if outcome.refused else None
        response = {"count": len(ids), "refused": len(outcome.refused), "refusal": refusal}
    if dry_run:
        response["digests"] = " ".join(digests[job_id] for job_id in ids)
        response["left_out"] = max(0, len(digests) - _JOBS_MAX)
    return response


def _narrow(selected: JobFilter, verb: str) -> JobFilter:
    """Leave out the jobs to which a command does not apply now, as it might a moment later."""
    if verb == "cancel_many":
        statuses = [status for status in selected.statuses if status not in FINISHED]
    elif verb == "resume_many":
        statuses = [status for status in selected.statuses if status in RESUMABLE]
    elif selected.retrying is False:
        statuses = []
    else:
        return replace(selected, retrying=True)
    return replace(selected, statuses=statuses)


def _digest(head: Head) -> str:
    # The nonce tells a job from a later one with the same id.
    digest = blake2b(head.nonce + head.id.encode(errors="replace"), digest_size=_DIGEST_BYTES)
    return urlsafe_b64encode(digest.digest()).decode()


async def _read_filter(jobs: JobStore, command: Mapping[str, Any]) -> JobFilter:
    """Return the jobs that a command's `ids` or `filter` selects. Raises `ValueError`."""
    match command.get("ids"), command.get("filter"):
        case list(ids), None if all(isinstance(job_id, str) for job_id in ids):
            return JobFilter(ids=frozenset(ids))
        case None, dict(query) if _is_filter(query):
            return await selected_by(jobs, search_of(query))
    names = ", ".join(sorted(SEARCH_FIELDS))
    raise ValueError(f"the command needs either ids, or a filter by {names}")


def _is_filter(query: Mapping[str, Any]) -> bool:
    """Return whether a filter is valid. An unknown or empty condition would select too much."""
    are_strings = all(isinstance(text, str) and text for text in query.values())
    return bool(query) and query.keys() <= SEARCH_FIELDS and are_strings

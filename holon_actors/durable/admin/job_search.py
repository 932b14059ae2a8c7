"""Finds the jobs of a store, a page at a time. The rows that a page reads do not depend on how many
jobs are stored.

Without an id prefix, the newest jobs come from the store's *lists*, its indexes by status, flow,
key and tag. With a prefix, jobs come in the order of their ids. No index has both ids and filters.
So a search by a prefix and a filter reads the lists if they are short, and otherwise tests a
limited number of ids for each page.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, tzinfo
from typing import Any

from holon_actors.durable.client import (
    JobFilter,
    JobStore,
    checked_filter,
    plan_resume,
    position_of,
)
from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import Head, keys, unpack
from holon_actors.storage.store import Range

# The most rows of lists that a search by id reads.
LISTED_MAX = 2_000
# If the lists are longer, a search by id tests this many jobs for one page.
TESTED_MAX = 400

_PAGE = 1_000
# A search that the lists cannot answer, such as for an error, tests this many of their pages.
_TESTED_PAGES = 20

_TIMES = ("finished_since", "finished_until")
_FILTERS = ("status", "flow", "key", "tag", "error", "cause", "retrying", *_TIMES)
# The fields of a form that `search_of` reads. A "cause" is that of an `ErrorGroup`.
SEARCH_FIELDS = frozenset({"prefix", *_FILTERS})


@dataclass(frozen=True, slots=True)
class Search:
    """What to search for. `after` is the `next` of the previous page."""

    prefix: str = ""
    filter: JobFilter = field(default_factory=JobFilter)
    after: bytes = b""
    limit: int = 50

    def matches(self, head: Head) -> bool:
        """Return whether a job meets all conditions of the search."""
        return self.filter.matches(head) and head.id.startswith(self.prefix)


def search_of(form: Mapping[str, str], zone: tzinfo = UTC) -> Search:
    """Return the search for the `SEARCH_FIELDS` and `after` of a web page. Empty fields are not
    set, and a time without a zone is in `zone`. Raises `ConfigError`.
    """
    filters: dict[str, Any] = {name: form[name] for name in _FILTERS if form.get(name)}
    for name, text in filters.items():
        if name in _TIMES:
            filters[name] = _time_of(name, text, zone)
        elif name == "retrying":
            filters[name] = {"true": True, "1": True, "false": False, "0": False}.get(text, text)
    selected = checked_filter(filters, str)
    try:
        after = bytes.fromhex(form.get("after", ""))
    except ValueError:
        raise ConfigError(f"{form['after']!r} is not a page of jobs") from None
    return Search(form.get("prefix", ""), selected, after)


def _time_of(name: str, text: str, zone: tzinfo) -> datetime:
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        raise ConfigError(f"{name}={text!r}: expected a time such as 2027-01-04T07:00Z") from None
    return time if time.tzinfo else time.replace(tzinfo=zone)


@dataclass(frozen=True, slots=True)
class Found:
    """A page of jobs. If it `is_partial`, it is short because not all jobs were tested."""

    heads: list[Head]
    next: bytes | None = None
    is_partial: bool = False


async def find_jobs(jobs: JobStore, search: Search) -> Found:
    """Return a page of the jobs that match."""
    if not search.prefix:
        return await _newest(jobs, search)
    await jobs.connection.catch_up(None)
    page = None
    if search.filter != JobFilter():
        page = await _by_id_in_lists(jobs, search)
    page = page or await _by_id(jobs, search)
    # The job whose id is exactly the prefix comes first. It is read by its id, because a long id is
    # shortened in its key, and could otherwise turn up on any page.
    exact = [] if search.after else await jobs.listed.matching([search.prefix], search.filter)
    longer_ids = [head for head in page.heads if head.id != search.prefix]
    return Found(exact + longer_ids, page.next, page.is_partial)


async def _newest(jobs: JobStore, search: Search) -> Found:
    selected = search.filter
    prefixes = await jobs.listed.prefixes(selected)
    size = _PAGE if selected.needs_heads else search.limit + 1
    heads: list[Head] = []
    before: bytes | None = search.after
    for _ in range(_TESTED_PAGES):
        matching, before = await jobs.listed.page(selected, prefixes, before, size)
        heads += matching
        if before is None or len(heads) > search.limit:
            break
    if len(heads) <= search.limit:
        return Found(heads, before, is_partial=before is not None)
    last = heads[search.limit - 1]
    return Found(heads[: search.limit], position_of(last.created_at, last.id))


async def _by_id_in_lists(jobs: JobStore, search: Search) -> Found | None:
    """Return the page, or None if the lists are too long."""
    prefixes = await jobs.listed.prefixes(search.filter)
    ranges = [keys.under(prefix, LISTED_MAX + 1) for prefix in prefixes]
    if sum((await jobs.connection.read([], ranges)).counts) > LISTED_MAX:
        return None
    snapshot = await jobs.connection.read(ranges)
    ids = (unpack(row.value)[0] for rows in snapshot.rows for row in rows)
    matching = [(keys.job(job_id), job_id) for job_id in ids if job_id.startswith(search.prefix)]
    remaining = [(position, job_id) for position, job_id in matching if position > search.after]
    return await _page(jobs, sorted(remaining), search)


async def _by_id(jobs: JobStore, search: Search) -> Found:
    """Return a page in the order of ids. Only the first row of each job, its `Head`, is read,
    because the others may be many and large.
    """
    every_job = keys.job("")[:-1]
    start, end, *_ = keys.under(every_job + keys.start_of_text(search.prefix))
    heads = list[Head]()
    last = search.after
    for _ in range(TESTED_MAX):
        behind_last = max(start, last + b"\xff") if last else start
        rest = Range(behind_last, end, 1)
        (rows,) = (await jobs.connection.read([rest])).rows
        if not rows:
            return Found(heads)
        head = Head.of(rows[0].value)
        await jobs.listed.look_up_errors([head], search.filter)
        if search.matches(head):
            if len(heads) == search.limit:
                return Found(heads, last)
            heads.append(head)
        last = keys.with_next_text(rows[0].key, every_job)
    return Found(heads, last, is_partial=True)


async def _page(jobs: JobStore, entries: Sequence[tuple[bytes, str]], search: Search) -> Found:
    """Return the first page of these positions and ids."""
    ids = [job_id for _, job_id in entries[: search.limit]]
    heads = await jobs.listed.matching(ids, search.filter)
    if len(entries) <= search.limit:
        return Found(heads)
    last_position, _ = entries[search.limit - 1]
    return Found(heads, last_position, is_partial=len(heads) < search.limit)


# --- acting on the jobs that an operator has selected, by their ids or by a search ---


@dataclass(slots=True)
class Resumed:
    """The ids of the resumed jobs, and the `id` and `message` of each job that needs `force`."""

    resumed: list[str] = field(default_factory=list)
    refused: list[dict[str, str]] = field(default_factory=list)


async def resume_selected(
    jobs: JobStore, selected: JobFilter, *, force: bool = False, dry_run: bool = False
) -> Resumed:
    """Resume the failed and paused jobs of a selection, oldest first."""
    result = Resumed()

    def report(job_id: str, rejection: ConfigError | None) -> None:
        if rejection is None:
            result.resumed.append(job_id)
        else:
            result.refused.append({"id": job_id, "message": str(rejection)})

    await jobs.selections.resume_all(selected, force=force, dry_run=dry_run, report=report)
    return result


async def check_resumable(jobs: JobStore, job_id: str, *, force: bool) -> None:
    """Raise what `resume` would raise, and change nothing."""
    await plan_resume(jobs.connection, await jobs.find(job_id), force=force)


async def selected_by(jobs: JobStore, search: Search) -> JobFilter:
    """Return the filter for the jobs on all pages of a search. Those of a prefix or a cause are
    selected by their ids.
    """
    if not search.prefix and search.filter.cause is None:
        return search.filter
    ids = set[str]()
    after: bytes | None = b""
    while after is not None:
        async with jobs.connection.time_limit():
            page = await find_jobs(jobs, replace(search, after=after, limit=_PAGE))
        ids.update(head.id for head in page.heads)
        after = page.next
    return replace(search.filter, ids=frozenset(ids))

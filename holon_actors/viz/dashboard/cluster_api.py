"""The routes for the jobs and workers of a coordinator."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from holon_actors.actors.admin import AskActor, FindActors
from holon_actors.errors import HolonError
from holon_actors.viz.dashboard.routes import Api, Request, RequestRefused, Route, Shown, Source

COORDINATOR = "holon_actors.distributed.coordinator.coordinator_actor.CoordinatorActor"
PAGE_SIZE = 50
_EARLIER_MOST = 1_000  # jobs that are searched, of a coordinator that cannot search
_FAILED_SHOWN = 3
_FIND_EVERY_S = 5.0
_ASK_S = 3.0
_Json = dict[str, Any]


def api(shown: Shown) -> Api:
    """Return the routes. A coordinator may start at any time."""
    cluster = Cluster(shown.sources, asyncio.get_running_loop().time)
    routes = [
        Route("cluster/jobs", cluster.jobs),
        Route("cluster/job", cluster.job),
        Route("cluster/workers", cluster.workers),
    ]
    return Api(routes, cluster.facts)


class Cluster:
    """Asks the coordinator that leads, among the systems of a dashboard."""

    def __init__(self, sources: Mapping[str, Source], clock: Callable[[], float]) -> None:
        self._sources = sources
        self._clock = clock
        self._found: list[tuple[Source, str]] = []
        self._found_at = float("-inf")

    async def facts(self) -> _Json:
        """Return whether there is a coordinator, its last failed jobs, and where code differs."""
        if not await self._coordinators():
            return {"cluster": None}
        found: _Json = {"failed": [], "differences": []}
        with suppress(HolonError):  # the views show why, and so does the alert of a lost system
            found["failed"] = (await self._search("", "failed", 0, _FAILED_SHOWN))["jobs"]
            found["differences"] = (await self.workers(Request()))["differences"]
        return {"cluster": found}

    async def jobs(self, request: Request) -> _Json:
        """Return a page of the jobs that match `q` and `status`. The first page is 1."""
        query = request.query
        offset = (_number(query, "page", 1) - 1) * PAGE_SIZE
        return await self._search(query.get("q", ""), query.get("status", ""), offset, PAGE_SIZE)

    async def job(self, request: Request) -> _Json:
        """Return the job `id`, with its log from the line `from` on."""
        job_id, first = request.query.get("id", ""), _number(request.query, "from", 0)
        found: _Json | None = await self._ask("DescribeJob", job_id, first, recent=True)
        if found is None:
            raise RequestRefused(f"the coordinator has no job {job_id!r}, or has forgotten it")
        return found

    async def workers(self, _request: Request) -> _Json:
        """Return the workers, or None for them if the coordinator is of an earlier release."""
        if isinstance(await self._ask("DescribeJobs", 0, offset=0), list):
            return {"workers": None, "differences": []}
        workers = await self._ask("DescribeWorkers")
        return {"workers": workers, "differences": code_differences(workers)}

    async def _search(self, text: str, status: str, offset: int, most: int) -> _Json:
        found = await self._ask("DescribeJobs", most, offset=offset, text=text, status=status)
        if not isinstance(found, list):
            return {"jobs": found["jobs"], "has_more": found["has_more"], "searched": None}
        text = text.casefold()
        jobs = [
            job
            for job in await self._ask("DescribeJobs", _EARLIER_MOST)
            if status in ("", job["status"])
            and (text in job["id"].casefold() or text in job["flow"].casefold())
        ]
        end = offset + most
        return {"jobs": jobs[offset:end], "has_more": len(jobs) > end, "searched": _EARLIER_MOST}

    async def _ask(self, name: str, *arguments: Any, **named: Any) -> Any:
        """Return the reply to a question of `distributed.reports`. Raises `HolonError`."""
        from holon_actors.distributed import reports  # noqa: PLC0415  # only with a coordinator

        question = getattr(reports, name)(*arguments, **named)
        problem: HolonError = RequestRefused("no coordinator is running")
        for source, path in await self._coordinators():
            try:
                reply = (await source.ask(AskActor(path, question, _ASK_S))).value
            except HolonError as error:
                problem = error
                continue
            if reply != {"type": "holon.work.NotLeading"}:
                return reply
            problem = RequestRefused(
                "this coordinator is not the leader: open the dashboard of the leader"
            )
        raise problem

    async def _coordinators(self) -> list[tuple[Source, str]]:
        """Return the coordinators. One whose system does not respond is kept."""
        if self._clock() - self._found_at >= _FIND_EVERY_S:
            known = [source for source, _ in self._found if source in self._sources.values()]
            # The workers of a coordinator are not asked again: a busy one may respond late.
            sources = list(dict.fromkeys(known or self._sources.values()))
            found = await asyncio.gather(*map(self._coordinators_of, sources))
            self._found, self._found_at = [each for some in found for each in some], self._clock()
        return self._found

    async def _coordinators_of(self, source: Source) -> list[tuple[Source, str]]:
        try:
            found = await source.ask(FindActors([COORDINATOR]), _ASK_S)
        except HolonError:
            return [each for each in self._found if each[0] is source]
        return [(source, path) for path in found[COORDINATOR]]


def code_differences(workers: list[_Json]) -> list[_Json]:
    """Return the flows for which workers have different code, with the workers of each code.

    Versions of a flow are meant to differ, and a worker that drains takes no more tasks.
    """
    names: dict[tuple[str, str], dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for worker in workers:
        for flow in worker["flows"]:
            if flow["code"] and worker["state"] != "draining":
                names[flow["name"], flow["version"] or ""][flow["code"]].append(worker["name"])
    return [
        {"flow": flow, "version": version or None, "workers": dict(by_code)}
        for (flow, version), by_code in sorted(names.items())
        if len(by_code) > 1
    ]


def _number(query: Mapping[str, str], name: str, least: int) -> int:
    text = query.get(name) or str(least)
    if not (text.isascii() and text.isdigit() and len(text) < 10 and int(text) >= least):
        raise ValueError(f"{name} must be an integer from {least}, not {text!r}")
    return int(text)

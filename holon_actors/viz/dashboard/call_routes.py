"""The routes of the Flows view: figures by flow, and the failed and slow calls of one flow."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from contextlib import suppress
from typing import Any

from holon_actors.errors import HolonError
from holon_actors.runtime.engine_actors import GetCall, ListCalls
from holon_actors.viz.dashboard.call_history import alerts_of, course_of, figures_of, merged
from holon_actors.viz.dashboard.call_reader import CallReader, SeenEngine
from holon_actors.viz.dashboard.routes import Api, Request, Route, Shown

_WINDOWS = ("60", "300", "600")  # seconds
_FLOWS_MAX = 100
_ALERTS_MAX = 20
_LISTED_MAX = 10  # causes, calls of a cause, and slow calls
_VIEWED_MAX = 100


def api(shown: Shown) -> Api:
    """Return the routes."""
    reader = CallReader(shown.sources, asyncio.get_running_loop().time)
    calls = CallRoutes(reader)
    routes = [Route("flows", calls.flows), Route("flow", calls.flow), Route("call", calls.call)]
    return Api(routes, calls.facts, reader.stop)


class CallRoutes:
    """Responds with the sums over all engines."""

    def __init__(self, reader: CallReader) -> None:
        self._reader = reader
        # An engine soon replaces a call with a newer one, and its URL should go on working.
        self._viewed: dict[tuple[str, str, int, bool], dict[str, Any]] = {}

    async def _engines(self) -> list[SeenEngine]:
        await self._reader.update()
        return list(self._reader.engines.values())

    async def facts(self) -> dict[str, Any]:
        """Return whether there are engines, and what needs attention."""
        engines, reader = await self._engines(), self._reader
        alerts = alerts_of(merged(each.history for each in engines), reader.clock())[:_ALERTS_MAX]
        for alert in alerts:
            last = [each.history.failures.get(alert["flow"]) for each in engines]
            alert["failure"] = max(filter(None, last), key=lambda each: each["ended"], default=None)
        found = {"engines": len(engines), "alerts": alerts, "unreachable": reader.errors}
        served = any(each.described.get("served", False) for each in engines)
        return {"calls": found | {"served": served, "complete": reader.is_complete}}

    async def flows(self, request: Request) -> dict[str, Any]:
        """Return the figures of all calls and of each flow, with the failing flows first."""
        window_s, engines, now = _window_of(request), await self._engines(), self._reader.clock()
        flows = merged(each.history for each in engines)
        every = [part for parts in flows.values() for part in parts]
        running = _running(engines)
        rows: list[dict[str, Any]] = [
            {"name": name, "running": running[name]} | figures_of(parts, now, window_s)
            for name, parts in flows.items()
            if request.query.get("q", "").lower() in name.lower()
        ]
        rows.sort(key=lambda row: (not row["failed"], row["name"]))
        for row in rows[:_FLOWS_MAX]:
            course = course_of(flows[row["name"]], now, window_s, every)
            row["course"] = [[point["rate"], point["failed_rate"]] for point in course]
        return {
            "figures": figures_of(every, now, window_s) | {"running": running.total()},
            "course": course_of(every, now, window_s),
            "flows": rows[:_FLOWS_MAX],
            "more": len(rows[_FLOWS_MAX:]),
            "engines": [
                {"process": each.process, **{key: each.described[key] for key in ("name", "stats")}}
                for each in sorted(engines, key=lambda each: (len(each.process), each.process))
                if each.is_running
            ],
            "older": _has_older(engines),
        }

    async def flow(self, request: Request) -> dict[str, Any]:
        """Return the figures of one flow, its graph, and its failed and slow calls."""
        window_s, engines, now = _window_of(request), await self._engines(), self._reader.clock()
        name = request.query.get("name", "")
        parts = merged(each.history for each in engines).get(name, [])
        having = [each for each in engines if each.is_running and name in each.history.flows]
        listed = await asyncio.gather(*(_listed(each, name) for each in having))
        slow = [call for each in listed for call in each["slow"] if call["age_s"] <= window_s]
        described = [flow for each in having for flow in each.described["flows"]]
        return {
            "figures": figures_of(parts, now, window_s) | {"running": _running(engines)[name]},
            "course": course_of(parts, now, window_s),
            "causes": _causes([cause for each in listed for cause in each["causes"]]),
            "slow": _slowest(slow),
            "graph": _graph([flow for flow in described if flow["name"] == name]),
            "older": _has_older(having),
        }

    async def call(self, request: Request) -> dict[str, Any]:
        """Return a call with its traceback and its spans, and with control rights its input."""
        engine_id, flow, number = (request.query.get(key, "") for key in ("engine", "flow", "n"))
        if not (number.isascii() and number.isdigit() and len(number) < 16):
            raise ValueError(f"the number of a call must be an integer, not {number!r}")
        key = engine_id, flow, int(number), request.may_control
        await self._reader.update()
        engine, found = self._reader.engines.get(engine_id), None
        if engine is not None and engine.is_running and engine.keeps_calls:
            with suppress(HolonError):
                reply = await engine.ask(GetCall(flow, int(number), request.may_control))
                if (call := reply["call"]) and reply["id"] == engine.id:
                    ended = call["ended"] + self._reader.clock() - reply["now"]
                    found = self._viewed[key] = call | {"process": engine.process, "ended": ended}
        found = found or self._viewed.get(key) or self._viewed.get((*key[:3], False))
        if len(self._viewed) > _VIEWED_MAX:
            del self._viewed[next(iter(self._viewed))]
        if found is None:
            raise ValueError("This call is no longer kept. The flow's page has newer ones.")
        return found | {"age_s": self._reader.clock() - found["ended"]}


def _window_of(request: Request) -> float:
    window = request.query.get("window", "300")
    if window not in _WINDOWS:
        raise ValueError(f"window must be one of {', '.join(_WINDOWS)} seconds, not {window!r}")
    return float(window)


def _running(engines: list[SeenEngine]) -> Counter[str]:
    return sum((Counter(each.history.running) for each in engines), Counter())


def _has_older(engines: list[SeenEngine]) -> bool:
    return any(not each.keeps_calls for each in engines)


def _graph(graphs: list[dict[str, Any]]) -> dict[str, Any] | None:
    """Return the first graph of a flow, with the timings of all engines."""
    if not graphs:
        return None
    timings = defaultdict(list)
    for node in (node for graph in graphs for node in graph["nodes"] if node["timing"]):
        timings[node["id"]].append(node["timing"])
    nodes = [node | {"timing": _total(timings[node["id"]])} for node in graphs[0]["nodes"]]
    return graphs[0] | {"nodes": nodes}


def _total(timings: list[dict[str, Any]]) -> dict[str, Any] | None:
    runs = sum(each["runs"] for each in timings)
    if not runs:
        return None
    return {
        "runs": runs,
        "failed": sum(each["failed"] for each in timings),
        "mean_s": sum(each["mean_s"] * each["runs"] for each in timings) / runs,
        "max_s": max(each["max_s"] for each in timings),
    }


async def _listed(engine: SeenEngine, flow: str) -> dict[str, Any]:
    """Return the calls that an engine has kept, or none if it does not respond."""
    found: dict[str, Any] = {"causes": [], "slow": []}
    if engine.keeps_calls:
        with suppress(HolonError):
            found = await engine.ask(ListCalls(flow))
    for call in (*found["slow"], *(call for cause in found["causes"] for call in cause["calls"])):
        call |= {"engine": engine.id, "process": engine.process}
        call["age_s"] = found["now"] - call["ended"]
    return found


def _causes(causes: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Merge the causes of all engines. Each has its calls with a trace first, then the newest."""
    found: dict[object, dict[str, Any]] = {}
    for cause in causes:
        last = cause["calls"][-1]
        key = last["error"].partition(":")[0], str(last["raised"])
        same = found.setdefault(key, {"count": 0, "calls": []})
        same["count"] += cause["count"]
        same["calls"] += cause["calls"]
    for cause in found.values():
        cause["age_s"] = min(call["age_s"] for call in cause["calls"])
        cause["calls"].sort(key=lambda call: (not call["traced"], call["age_s"]))
        del cause["calls"][_LISTED_MAX:]
    ordered = sorted(found.values(), key=lambda cause: (cause["age_s"] // 60, -cause["count"]))
    return ordered[:_LISTED_MAX]


def _slowest(calls: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the slowest calls with a trace, and the slower ones without."""
    calls.sort(key=lambda call: -call["took_s"])
    traced = [call for call in calls if call["traced"]][: _LISTED_MAX // 2]
    limit_s = traced[0]["took_s"] if traced else 0.0
    others = [call for call in calls if not call["traced"] and call["took_s"] > limit_s]
    return others[: 3 if traced else _LISTED_MAX // 2] + traced

"""The counts of calls that a dashboard has read from engines, added up by flow and over time."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from holon_actors.runtime.call_log import INTERVAL_S, INTERVALS, CallCounts

_POINTS = 60  # of a chart, at most
_POINTS_MIN = 15
_RECENT = 30  # intervals, for alerts
_EARLIER = 150
_SERIOUS = 0.05  # the share of calls that failed
_SLOWER = 4.0  # times the earlier p95
_SLOW_MIN_S = 0.1
_CALLS_MIN = 20  # to compare percentiles

Intervals = dict[int, CallCounts]  # by their number on the dashboard's clock


@dataclass
class EngineHistory:
    """What is known of one engine. `shift` converts its intervals to those of the dashboard."""

    flows: dict[str, Intervals] = field(default_factory=dict)
    failures: dict[str, dict[str, Any]] = field(default_factory=dict)  # the last one of each flow
    running: dict[str, int] = field(default_factory=dict)
    since: int | None = None  # the first of the engine's intervals that may still change
    shift: int | None = None
    totals: dict[str, tuple[int, int]] = field(default_factory=dict)

    def take(self, reply: Mapping[str, Any], now: float) -> None:
        """Take a reply to `ReadCalls`."""
        if self.shift is None:
            self.shift = round((now - reply["now"]) / INTERVAL_S)
        self.since = int(reply["now"] // INTERVAL_S)
        self.running = reply["running"]
        for name, flow in reply["flows"].items():
            intervals = self.flows.setdefault(name, {})
            for number, text in flow["counts"].items():
                intervals[int(number) + self.shift] = CallCounts.unpack(text)
            if failure := flow["failure"]:
                self.failures[name] = failure | {"ended": failure["ended"] + now - reply["now"]}

    def take_totals(self, reply: Mapping[str, Any], now: float) -> None:
        """Take the reply of an older version to `WatchFlows`, which has no durations."""
        self.running = {flow["name"]: flow["running"] for flow in reply["flows"]}
        for flow in reply["flows"]:
            name, runs, failed = flow["name"], flow["runs"], flow["failed"]
            before = self.totals.get(name, (0, 0))
            if runs < before[0] or failed < before[1]:  # it has started to count again
                before = 0, 0
            self.totals[name] = runs, failed
            intervals = self.flows.setdefault(name, {})
            counts = intervals.setdefault(int(now // INTERVAL_S), CallCounts())
            counts.calls += runs - before[0]
            counts.failed += failed - before[1]

    def forget_old(self, now: float) -> None:
        """Drop the intervals that no view shows."""
        first = now // INTERVAL_S - INTERVALS
        for name, intervals in list(self.flows.items()):
            for number in [number for number in intervals if number < first]:
                del intervals[number]
            if not intervals:
                del self.flows[name]
                self.failures.pop(name, None)


def merged(histories: Iterable[EngineHistory]) -> dict[str, list[Intervals]]:
    """Return the intervals of all engines by flow."""
    found: dict[str, list[Intervals]] = {}
    for history in histories:
        for name in history.flows.keys() | history.running.keys():
            found.setdefault(name, []).append(history.flows.get(name, {}))
    return found


def _between(parts: Iterable[Intervals], first: float, end: float = float("inf")) -> CallCounts:
    return CallCounts.total(
        counts for part in parts for number, counts in part.items() if first <= number < end
    )


def _first(parts: list[Intervals], now: float, window_s: float) -> int:
    """Return the first interval of a window, or that of the first call if that is later."""
    last = int(now // INTERVAL_S)
    known = min((min(part) for part in parts if part), default=last)
    return min(last, max(known, last + 1 - int(window_s // INTERVAL_S)))


def _figures(counts: CallCounts, seconds: float) -> dict[str, Any]:
    return {
        "calls": counts.calls,
        "failed": counts.failed,
        "rejected": counts.rejected,
        "rate": counts.calls / max(1.0, seconds),
        "failed_rate": counts.failed / max(1.0, seconds),
        **{f"p{percent}": counts.percentile(percent) for percent in (50, 95, 99)},
    }


def figures_of(parts: list[Intervals], now: float, window_s: float) -> dict[str, Any]:
    """Return the counts, rates and percentiles of the last `window_s` seconds."""
    first = _first(parts, now, window_s)
    return _figures(_between(parts, first), now - first * INTERVAL_S)


def course_of(
    parts: list[Intervals], now: float, window_s: float, scale: list[Intervals] | None = None
) -> list[dict[str, Any]]:
    """Return the figures over time, each with its age in seconds. The course starts with the first
    call in `scale`, so that those of several flows have the same times.
    """
    last = int(now // INTERVAL_S)
    first = min(_first(scale or parts, now, window_s), last - _POINTS_MIN)
    width = -(-(last + 1 - first) // _POINTS)
    points: dict[int, list[CallCounts]] = {n: [] for n in range(first // width, last // width + 1)}
    for part in parts:
        for number, counts in part.items():
            points.get(min(number, last) // width, []).append(counts)
    found = []
    for point, inside in points.items():
        age_s = now - point * width * INTERVAL_S
        if age_s >= INTERVAL_S / 2:  # the rate of a shorter time is mostly noise
            seconds = min(age_s, width * INTERVAL_S)
            found.append({"age_s": age_s} | _figures(CallCounts.total(inside), seconds))
    return found


def alerts_of(flows: Mapping[str, list[Intervals]], now: float) -> list[dict[str, Any]]:
    """Return the flows that have failed or become slow, with the most failures first."""
    found = [{"flow": name} | alert for name in flows if (alert := _alert(flows[name], now))]
    return sorted(found, key=lambda alert: (not alert["serious"], -alert.get("failed", 0)))


def _alert(parts: list[Intervals], now: float) -> dict[str, Any] | None:
    end = now // INTERVAL_S + 1
    recent, earlier = _between(parts, end - _RECENT), _between(parts, end - _EARLIER, end - _RECENT)
    if recent.failed or earlier.failed:
        counts = recent if recent.failed else CallCounts.total((recent, earlier))
        # A flow that has only just started to fail has a small share in the whole minute.
        latest = _between(parts, end - 3)
        return {
            "kind": "failing",
            "serious": any(each.failed > _SERIOUS * each.calls for each in (recent, latest)),
            "calls": counts.calls,
            "failed": counts.failed,
            "minutes": 1 if recent.failed else 5,
        }
    p95, before = recent.percentile(95), earlier.percentile(95)
    if p95 is None or before is None or min(recent.calls, earlier.calls) < _CALLS_MIN:
        return None
    is_slow = p95 > max(_SLOW_MIN_S, _SLOWER * before)
    return {"kind": "slow", "serious": False, "p95": p95, "before": before} if is_slow else None

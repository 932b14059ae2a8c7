"""The metrics of served flows, and of what runs them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from holon_actors.actors import ActorSystem
from holon_actors.actors.metrics import read_system
from holon_actors.serving.statistics import BOUNDS_S, FlowStatistics
from holon_actors.telemetry.application_metrics import read_default_registry
from holon_actors.telemetry.metric_values import Distribution, Metric, Readings

__all__ = ["METRICS", "metrics_text", "read_flows", "readings_of"]

CALLS = Metric(
    "holon_flow_calls_total",
    "counter",
    "Finished calls, by outcome.",
    ("flow", "code"),
)
UNDER_WAY = Metric("holon_flow_calls_under_way", "gauge", "Calls in flight.", ("flow",))
SECONDS = Metric(
    "holon_flow_seconds", "histogram", "The time from a call until its response.", ("flow",)
)

METRICS = (CALLS, UNDER_WAY, SECONDS)


def metrics_text(
    statistics: Mapping[str, FlowStatistics], systems: Iterable[ActorSystem] = ()
) -> str:
    """Return the counts of a server's flows as Prometheus text, with all metrics of the actor
    systems that it uses.
    """
    return readings_of(statistics, systems).text()


def readings_of(
    statistics: Mapping[str, FlowStatistics], systems: Iterable[ActorSystem]
) -> Readings:
    """Return the values that `metrics_text` writes."""
    readings = Readings()
    readings.declare(*METRICS)
    read_flows(statistics, readings)
    for system in dict.fromkeys(systems):
        found = read_system(system)
        found.drop(*METRICS)  # those of all servers on the system, this one included
        readings.take(found)
    read_default_registry(readings)
    return readings


def read_flows(statistics: Mapping[str, FlowStatistics], readings: Readings) -> None:
    """Add calls by outcome, calls under way, and latencies, of each flow."""
    for name, flow in statistics.items():
        for code, count in flow.calls.items():
            readings.add(CALLS, count, name, code)
        readings.add(UNDER_WAY, flow.in_flight, name)
        readings.add(SECONDS, Distribution(BOUNDS_S, tuple(flow.latencies), flow.seconds), name)

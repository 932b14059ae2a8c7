"""The metrics of served flows, and of what runs them."""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress

from holon_actors.actors import ActorSystem
from holon_actors.actors.metrics import read_system
from holon_actors.actors.system import is_simulated
from holon_actors.serving.call import Code
from holon_actors.serving.statistics import BOUNDS_S, FlowStatistics
from holon_actors.telemetry.application_metrics import read_default_registry
from holon_actors.telemetry.metric_values import Distribution, Metric, Readings

CALLS = Metric(
    "holon_flow_calls_total",
    "counter",
    "Finished calls, by outcome, also those that were rejected before the flow ran.",
    ("flow", "code"),
)
IN_FLIGHT = Metric("holon_flow_calls_under_way", "gauge", "Calls in flight.", ("flow",))
SECONDS = Metric(
    "holon_flow_seconds", "histogram", "The time from a call until its response.", ("flow",)
)

UNMATCHED = Metric(
    "holon_unmatched_calls_total",
    "counter",
    "Requests that got an error and belong to no served flow, such as those for an unknown path.",
    ("code",),
)

_OF_FLOWS = (CALLS, IN_FLIGHT, SECONDS)
METRICS = (*_OF_FLOWS, UNMATCHED)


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
        system_readings = read_system(system)
        # The system reports the sums of all its servers, which would count this server twice.
        system_readings.drop(*_OF_FLOWS)
        readings.take(system_readings)
    read_application(readings)
    return readings


def read_application(readings: Readings) -> None:
    """Add the program's own metrics, except in a simulation: they belong to the real process."""
    with suppress(RuntimeError):  # no event loop is running
        if is_simulated(asyncio.get_running_loop()):
            return
    read_default_registry(readings)


def read_flows(statistics: Mapping[str, FlowStatistics], readings: Readings) -> None:
    """Add calls by outcome, calls in flight, and latencies, of each flow. Every outcome has a
    series from the start, because Prometheus's `rate()` misses the first increase of a new series.
    """
    for name, flow in statistics.items():
        for code in Code:
            readings.add(CALLS, flow.calls[code], name, code)
        readings.add(IN_FLIGHT, flow.in_flight, name)
        readings.add(SECONDS, Distribution(BOUNDS_S, tuple(flow.latencies), flow.seconds), name)


def read_unmatched(counts: Mapping[Code, int], readings: Readings) -> None:
    """Add the errors of requests that belong to no flow."""
    for code in Code:
        if code is not Code.OK:
            readings.add(UNMATCHED, counts.get(code, 0), code)

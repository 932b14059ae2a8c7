"""The metrics of a router: the calls that it has sent to other nodes."""

from holon_actors.mesh.service_table import ServiceTable
from holon_actors.serving.call import Code
from holon_actors.serving.statistics import BOUNDS_S
from holon_actors.telemetry.metric_values import Distribution, Metric, Readings

NODES = Metric("holon_mesh_nodes", "gauge", "Nodes that the router knows.")
CALLS = Metric(
    "holon_mesh_calls_total",
    "counter",
    "Calls to flows on other nodes that got a response, by outcome.",
    ("flow", "code"),
)
SECONDS = Metric(
    "holon_mesh_call_seconds",
    "histogram",
    "The time from a call to another node until its response.",
    ("flow",),
)
ENDPOINTS = Metric(
    "holon_mesh_endpoints",
    "gauge",
    "Nodes that serve a flow, by the state of their circuit breaker.",
    ("flow", "breaker"),
)

METRICS = (NODES, CALLS, SECONDS, ENDPOINTS)


def read_router(table: ServiceTable, readings: Readings) -> None:
    """Add the metrics of a router, for each flow that it has been asked to call."""
    readings.add(NODES, len(table.nodes))
    for flow in table.flows:
        breakers: dict[str, str] = {}  # by instance
        for service in table.callable_as(flow):
            statistics = service.statistics
            for code in Code:
                readings.add(CALLS, statistics.calls[code], flow, code)
            latencies = Distribution(BOUNDS_S, tuple(statistics.latencies), statistics.seconds)
            readings.add(SECONDS, latencies, flow)
            for view in service.balancer.endpoints():
                if view.breaker != "closed":
                    breakers[view.endpoint.instance] = view.breaker
                breakers.setdefault(view.endpoint.instance, "closed")
        for breaker in breakers.values():
            readings.add(ENDPOINTS, 1, flow, breaker)

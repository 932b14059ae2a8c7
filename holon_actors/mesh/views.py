"""Describes nodes and services as JSON, for the command line and the dashboard.

`answer_of` has a related job: it presents the outcome of a call that a node has forwarded as if the
node had served the call itself.

An *offer* is a node's description of one version of a flow that it serves.
"""

import asyncio
from collections.abc import Awaitable, Iterable, Mapping
from itertools import chain
from typing import Any

from holon_actors.flows.errors import is_in_flow
from holon_actors.mesh import errors
from holon_actors.mesh.service_table import KnownNode, Service, ServiceTable
from holon_actors.serving import (
    Answer,
    Code,
    FlowStatistics,
    OutcomeUnknown,
    ServedFlow,
    StreamNeeded,
)
from holon_actors.serving.call import code_of_error

# The errors of the router itself.
_CODES: tuple[tuple[type[Exception], Code], ...] = (
    (errors.ServiceNotFound, Code.NOT_FOUND),
    (errors.ServiceOverloaded, Code.OVERLOADED),
    (errors.NoHealthyEndpoint, Code.DRAINING),  # the call has not started anywhere
    (errors.CallTimeout, Code.TIMED_OUT),
    (OutcomeUnknown, Code.OUTCOME_UNKNOWN),
    (StreamNeeded, Code.INVALID_INPUT),
)


async def answer_of(awaitable: Awaitable[Any]) -> Answer:
    """Return the result of a router's call as an `Answer`."""
    try:
        return Answer(Code.OK, await awaitable)
    except Exception as error:  # noqa: BLE001  # whatever the flow has raised
        return Answer(_code_of(error), error=error)


def _code_of(error: Exception) -> Code:
    for kind, code in _CODES:
        if isinstance(error, kind) and not is_in_flow(error):
            return code
    return code_of_error(error)


def measured(statistics: FlowStatistics) -> dict[str, Any]:
    """Return the counts and latencies of a flow."""
    return {
        "calls": statistics.calls.total(),
        "failed": statistics.calls.total() - statistics.calls[Code.OK],
        "in_flight": statistics.in_flight,
        "p50": statistics.percentile(50),
        "p99": statistics.percentile(99),
    }


def described_flow(served: ServedFlow, statistics: Mapping[str, FlowStatistics]) -> dict[str, Any]:
    """Return a flow of a node, with its counts."""
    return {
        "name": served.name,
        "version": served.version,
        "tags": list(served.tags),
        "idempotent": served.idempotent,
        **measured(statistics.get(served.name, FlowStatistics())),
    }


async def with_schemas(
    description: dict[str, Any], catalog: Iterable[ServedFlow]
) -> dict[str, Any]:
    """Return a node's description with the schemas of its own flows. These are made in a thread, as
    they take a millisecond each.
    """
    flows = list(catalog)
    details = await asyncio.to_thread(lambda: [served.described() for served in flows])
    details_by_key = {(detail["name"], detail["version"]): detail for detail in details}
    merged = []
    for flow in description["flows"]:
        flow_details = details_by_key.get((flow["name"], flow["version"]), {})
        merged.append({**flow_details, **flow})
    return {**description, "flows": merged}


def described(table: ServiceTable, now: float) -> list[dict[str, Any]]:
    """Return each flow that nodes offer, with its endpoints."""
    descriptions = []
    for flow in table.flows:
        table.service(flow, None, now)  # This creates the service if nobody has called it yet.
        services = table.callable_as(flow)
        endpoints = _endpoints(table, flow, services)
        if not endpoints:
            continue  # the nodes that have it take no calls
        descriptions.append(
            {
                "name": flow,
                "versions": table.versions(flow),
                **measured(FlowStatistics.total(service.statistics for service in services)),
                "in_flight": sum(endpoint["in_flight"] for endpoint in endpoints),
                "endpoints": endpoints,
            }
        )
    return descriptions


def _endpoints(table: ServiceTable, flow: str, services: Iterable[Service]) -> list[dict[str, Any]]:
    """Return each endpoint of a flow. An endpoint has a breaker for each name and version that
    callers use. If any of them is not closed, that one is shown.
    """
    endpoints: dict[str, dict[str, Any]] = {}
    views = chain.from_iterable(service.balancer.endpoints() for service in services)
    for view in views:
        health = "ok" if view.breaker == "closed" else view.reason
        node = table.nodes[view.endpoint.instance]
        endpoint = endpoints.setdefault(node.instance, _endpoint(node, flow, health, view.breaker))
        endpoint["in_flight"] += view.in_flight
        if endpoint["breaker"] == "closed":
            endpoint.update(health=health, breaker=view.breaker)
    for node in table.unhealthy(flow):
        endpoints[node.instance] = _endpoint(node, flow, node.health_failure, "closed")
    return list(endpoints.values())


def _endpoint(node: KnownNode, flow: str, health: str | None, breaker: str) -> dict[str, Any]:
    offers = node.offers.get(flow, {}).values()
    tags = set(chain.from_iterable(offer.tags for offer in offers))
    return {
        "instance": node.instance,
        "node": node.service,
        "address": node.url,
        "versions": [offer.version for offer in offers],
        "tags": sorted(tags),
        "health": health,
        "breaker": breaker,
        "in_flight": 0,
    }

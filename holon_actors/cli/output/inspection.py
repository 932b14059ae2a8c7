"""Collects what `holon inspect` shows of a flow, as plain data. Runs no user code."""

from collections import Counter
from dataclasses import dataclass
from typing import Any

from holon_actors.errors import HolonError
from holon_actors.flows import Flow, FlowGraph
from holon_actors.flows.requirements import labels_of
from holon_actors.flows.stages import is_durable, summary_of
from holon_actors.runtime.processes.cancel_grace import declared_grace_s


@dataclass(frozen=True, kw_only=True)
class GraphSummary:
    """The size and shape of a flow's graph."""

    nodes: int
    edges: int
    depth: int
    kinds: dict[str, int]  # the number of nodes of each kind


@dataclass(frozen=True, kw_only=True)
class Inspection:
    """The description of a flow. A schema is None if the type hints have no JSON form."""

    name: str  # its name in the file
    flow_name: str  # the name that the flow has given itself
    description: str
    tags: tuple[str, ...]
    version: str | None
    signature: str
    is_async: bool
    pure: bool
    idempotent: bool
    isolation: str
    max_concurrency: int | None
    cancel_grace: float | None  # in seconds
    global_concurrency: int | None
    global_rate: str | None
    key_concurrency: int | None
    key_rate: str | None
    durable: bool  # it, or one of its stages, is durable or waits for an event
    resources: tuple[str, ...]  # the resources that its functions need
    requires: tuple[str, ...]  # the labels of all its stages
    input_schema: dict[str, Any] | None
    output_schema: dict[str, Any] | None
    graph: GraphSummary


def inspect_flow(name: str, flow: Flow[Any, Any]) -> Inspection:
    """Return the description of `flow`."""
    meta = flow.meta
    graph = flow.graph()
    return Inspection(
        name=name,
        flow_name=meta.name,
        description=meta.description,
        tags=meta.tags,
        version=meta.version,
        signature=graph.root.signature,
        is_async=flow.is_async,
        pure=meta.pure,
        idempotent=meta.idempotent,
        isolation=meta.isolation,
        max_concurrency=meta.max_concurrency,
        cancel_grace=declared_grace_s(flow, None),
        global_concurrency=meta.global_concurrency,
        global_rate=meta.global_rate,
        key_concurrency=meta.key_concurrency,
        key_rate=meta.key_rate,
        durable=is_durable(flow),
        resources=tuple(resource.name for resource in summary_of(flow).resources),
        requires=tuple(sorted(labels_of(flow))),
        input_schema=_schema(flow.input_schema),
        output_schema=_schema(flow.output_schema),
        graph=_summary(graph),
    )


def _schema(make: Any) -> dict[str, Any] | None:
    try:
        schema: dict[str, Any] = make()
    except HolonError:
        return None
    return schema


def _summary(graph: FlowGraph) -> GraphSummary:
    depths: dict[str, int] = {}
    for node in graph.nodes:  # a parent comes before its parts
        depths[node.id] = 1 if node.parent is None else depths[node.parent] + 1
    kinds = Counter(node.kind for node in graph.nodes)
    return GraphSummary(
        nodes=len(graph.nodes),
        edges=len(graph.edges),
        depth=max(depths.values()),
        kinds=dict(sorted(kinds.items())),
    )

"""The structure of a flow as data, for tracing and drawing. `flow.graph()` returns it.

Building a graph reads the composition and never runs user code. Node ids are stable paths: the id
of the parent, the selector of the part (`[1]`, `.name`) and the part's label. Probes and the paths
of failures use the same ids; a failure path also has the number of the item in a `map`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any

from holon_actors.flows.calling.wiring import child_path
from holon_actors.flows.signatures.shape import signature_text
from holon_actors.util.wire_names import wire_named

if TYPE_CHECKING:
    from holon_actors.flows.flow import Flow


@wire_named("holon_actors.flows.graph.FlowNode")
@dataclass(frozen=True, slots=True)
class FlowNode:
    """One function or combinator in a `FlowGraph`."""

    id: str
    name: str
    kind: str  # "function" for a leaf, else the combinator: "pipe", "parallel", "retry", ...
    parent: str | None  # id of the composition that contains the flow; None for the root
    role: str  # the selector in the parent: "[1]", ".a", or "" for an only part
    is_async: bool
    signature: str  # types without the names of their modules
    description: str = ""
    tags: tuple[str, ...] = ()
    details: dict[str, Any] = field(default_factory=dict, hash=False)  # settings, such as retries


@wire_named("holon_actors.flows.graph.FlowEdge")
@dataclass(frozen=True, slots=True)
class FlowEdge:
    """An arrow in a `FlowGraph`. `source` and `target` are the ids of two parts of the same
    composition.

    Each part may itself be a composition. Parts without edges between them run concurrently, or as
    the kind of their parent implies.
    """

    source: str
    target: str


@wire_named("holon_actors.flows.graph.FlowGraph")
@dataclass(frozen=True, slots=True)
class FlowGraph:
    """The nodes of a flow and the edges between them. The root is first, and each parent precedes
    its parts.
    """

    nodes: tuple[FlowNode, ...]
    edges: tuple[FlowEdge, ...]

    @property
    def root(self) -> FlowNode:
        """The node of the flow itself."""
        return self.nodes[0]

    def children(self, node_id: str) -> tuple[FlowNode, ...]:
        """Return the parts of a node, in order."""
        return tuple(node for node in self.nodes if node.parent == node_id)

    def to_dict(self) -> dict[str, Any]:
        """Return the graph as plain dicts and lists, ready for JSON."""
        return asdict(self)


def graph_of(flow: Flow[Any, Any]) -> FlowGraph:
    """Return the graph of `flow`."""
    nodes: list[FlowNode] = []
    edges: list[FlowEdge] = []
    for node, links in _walk(flow, flow.label, None, ""):
        nodes.append(node)
        edges.extend(links)
    return FlowGraph(tuple(nodes), tuple(edges))


def _walk(
    flow: Flow[Any, Any], path: str, parent: str | None, role: str
) -> Iterator[tuple[FlowNode, list[FlowEdge]]]:
    """Yield every node with the edges between its parts."""
    parts = flow.body.parts
    paths = [child_path(path, part) for part in parts]
    links = [FlowEdge(paths[a], paths[b]) for a, b in flow.body.links]
    yield _node(flow, path, parent, role), links
    for part, part_path in zip(parts, paths, strict=True):
        yield from _walk(part.flow, part_path, path, part.selector)


def _node(flow: Flow[Any, Any], path: str, parent: str | None, role: str) -> FlowNode:
    meta = flow.meta
    return FlowNode(
        id=path,
        name=meta.name,
        kind=flow.body.kind,
        parent=parent,
        role=role,
        is_async=flow.is_async,
        signature=signature_text(flow.signature),
        description=meta.description,
        tags=meta.tags,
        details=flow.body.details(),
    )

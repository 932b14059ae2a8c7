"""Measures the flows of an engine while a client watches it, as `holon dashboard` does.

Every execution is counted. The *nodes* of a flow, which are the flows that it is made of, are timed
only in a sample of the executions, as timing costs each node a microsecond or two. The `CallLog`
keeps the traces of some failed and slow executions.

The watch ends by itself when no client has asked for a while.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from holon_actors.flows import FlowGraph
from holon_actors.runtime.monitoring.node_timings import NODES_MAX, NodeTimings, Sampler, Timing

if TYPE_CHECKING:
    from holon_actors.flows import Flow
    from holon_actors.runtime.execution import Execution


IDLE_S = 90.0  # longer than the longest pause of a dashboard
_FLOWS_MAX = 50


class _Watched:
    """What is known of one flow."""

    def __init__(self, flow: Flow[Any, Any]) -> None:
        self.flow = flow
        self.total = Timing()
        self.nodes: dict[str, Timing] = {}
        self.sampler = Sampler()
        self._graph: tuple[Flow[Any, Any], FlowGraph] | None = None

    def plain(self, running: int) -> dict[str, Any]:
        """Return everything as the types of JSON."""
        if self._graph is None or self._graph[0] is not self.flow:
            self._graph = self.flow, self.flow.graph()
        _, graph = self._graph
        nodes = []
        for node in graph.nodes[:NODES_MAX]:
            timing = self.nodes.get(node.id)
            nodes.append(
                {
                    "id": node.id,
                    "name": node.name,
                    "kind": node.kind,
                    "parent": node.parent,
                    "role": node.role,
                    "timing": None if timing is None else timing.plain(),
                }
            )
        return {
            "name": self.flow.meta.name,
            "running": running,
            **self.total.plain(),
            "nodes": nodes,
            "edges": [[edge.source, edge.target] for edge in graph.edges],
        }


class FlowWatch:
    """Counts the executions of an engine by flow. `clock` is that of the event loop."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._asked = clock()
        self._flows: dict[str, _Watched] = {}

    @property
    def is_over(self) -> bool:
        """True if no client has asked for a while."""
        return self._clock() - self._asked > IDLE_S

    def begins(self, execution: Execution[Any]) -> None:
        """Take note of an execution that has just been made."""
        name = execution.flow.meta.name
        watched = self._flows.get(name)
        if watched is not None and not watched.sampler.takes(execution.submitted):
            return
        watched = self._flows.pop(name, None) or _Watched(execution.flow)
        # Inserting the flow again keeps the least recently used one first.
        self._flows[name] = watched
        if len(self._flows) > _FLOWS_MAX:
            del self._flows[next(iter(self._flows))]
        watched.flow = execution.flow
        execution.trace = NodeTimings(name, watched.nodes)

    def ended(self, name: str, took_s: float, *, failed: bool) -> None:
        """Count an execution that has ended."""
        watched = self._flows.get(name)
        if watched is not None:
            watched.total.add(took_s, failed)

    def keep(self) -> None:
        """Keep the watch going."""
        self._asked = self._clock()

    def describe(self, running: Mapping[str, int]) -> list[dict[str, Any]]:
        """Return what is known of each flow, in plain values."""
        return [watched.plain(running.get(name, 0)) for name, watched in self._flows.items()]

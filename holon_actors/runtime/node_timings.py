"""How long the nodes of a flow take, added up over many runs.

A trace has a span for each run of a node. This needs the same memory however often the
nodes run.
"""

from __future__ import annotations

from typing import Any

from holon_actors.runtime.trace import Span, Trace

__all__ = ["NODES_MAX", "NodeTimings", "Timing"]

NODES_MAX = 500  # of a flow; others are not timed
_WEIGHT = 0.1  # of the latest run in the mean, once there have been ten


class Timing:
    """How often something ran, and how long it took lately."""

    __slots__ = ("failed", "max_s", "mean_s", "runs")

    def __init__(self) -> None:
        self.runs = 0
        self.failed = 0
        self.mean_s = 0.0
        self.max_s = 0.0

    def add(self, took_s: float, failed: bool) -> None:
        """Count a run."""
        self.runs += 1
        self.failed += failed
        self.mean_s += (took_s - self.mean_s) * max(_WEIGHT, 1 / self.runs)
        self.max_s = max(self.max_s, took_s)

    def merge(self, later: Timing) -> None:
        """Add the runs that another timing has counted."""
        self.runs += later.runs
        self.failed += later.failed
        share = max(1 - (1 - _WEIGHT) ** later.runs, later.runs / self.runs)
        self.mean_s += (later.mean_s - self.mean_s) * share
        self.max_s = max(self.max_s, later.max_s)

    def plain(self) -> dict[str, Any]:
        """Return the numbers by name."""
        return {name: getattr(self, name) for name in self.__slots__}


class NodeTimings(Trace):
    """A trace that adds up its spans in `nodes`, by the node's id, and keeps none of them. Flows
    add spans from any thread.
    """

    __slots__ = ("nodes",)

    def __init__(self, flow: str, nodes: dict[str, Timing]) -> None:
        super().__init__(flow)
        self.nodes = nodes

    def _add(self, span: Span) -> None:
        timing = self._timing(span.path)
        if timing is not None:
            timing.add(span.duration, span.status == "failed")

    def _branch(self, base: int) -> Trace:
        return self

    def _add_from(
        self,
        spans: list[Any],
        offset_s: float,
        attempt: int,
        base: int | None = None,
        below: int | None = None,
    ) -> None:
        """Add what a worker process has added up: pairs of a node's id and its `Timing`."""
        for path, found in spans:
            timing = self._timing(path)
            if timing is not None:
                timing.merge(found)

    def _timing(self, path: str) -> Timing | None:
        timing = self.nodes.get(path)
        if timing is None and len(self.nodes) < NODES_MAX:
            timing = self.nodes[path] = Timing()
        return timing

    def _next_id(self) -> int:
        return 0

"""How long the nodes of a flow take, added up over many runs.

A trace has a span for each run of a node, so it grows with the number of runs. `NodeTimings` adds
the spans up instead, and needs the same memory however often the nodes run.

A *node* is one of the flows that a flow is made of. A *span* records one run of a node.
"""

import threading
from dataclasses import asdict, dataclass
from math import inf
from typing import Any

from holon_actors.runtime.trace import Span, Trace

NODES_MAX = 500  # further nodes of a flow are not timed
_WEIGHT = 0.1  # the weight of the latest run in the mean, once there have been ten runs
SPANS_MAX = 200  # how many spans of one execution are kept
_LATE_SPANS_MAX = 50  # extra room for failed and outermost spans, which finish last


class Sampler:
    """Takes a burst of events, and then one every `every_s` seconds."""

    __slots__ = ("_burst_s", "_every_s", "_next")

    def __init__(self, every_s: float = 0.05, burst: int = 30) -> None:
        self._every_s = every_s
        self._burst_s = every_s * (burst - 1)
        self._next = -inf

    def takes(self, now: float) -> bool:
        """Return whether an event is in the sample."""
        if now < self._next:
            return False
        self._next = max(self._next, now - self._burst_s) + self._every_s
        return True


@dataclass(slots=True, eq=False, repr=False)
class Timing:
    """How often something ran, and how long it took lately."""

    failed: int = 0
    max_s: float = 0.0
    mean_s: float = 0.0
    runs: int = 0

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
        # The weight that the later runs would have got together, if `add` had counted each.
        share = max(1 - (1 - _WEIGHT) ** later.runs, later.runs / self.runs)
        self.mean_s += (later.mean_s - self.mean_s) * share
        self.max_s = max(self.max_s, later.max_s)

    def plain(self) -> dict[str, Any]:
        """Return the numbers by name."""
        return asdict(self)


class NodeTimings(Trace):
    """A trace that adds up its spans in `nodes`, by the node's id, and keeps only the first
    `SPANS_MAX` spans themselves. Flows add spans from any thread.
    """

    __slots__ = ("_lock", "nodes")

    def __init__(self, flow: str, nodes: dict[str, Timing]) -> None:
        super().__init__(flow)
        self.nodes = nodes
        self._lock = threading.RLock()  # The items of a `map` count their runs at the same time.

    def _add(self, span: Span) -> None:
        timing = self._timing(span.path)
        if timing is not None:
            with self._lock:
                timing.add(span.duration, span.status == "failed")
        if self._has_capacity(span):
            self._spans.append(span)

    def _note_rejection(self, path: str) -> None:
        timing = self._timing(path)
        if timing is not None:
            with self._lock:
                timing.failed -= 1

    def _has_capacity(self, span: Span) -> bool:
        """Return whether the span can be kept. Outermost and failed spans get extra room."""
        is_notable = span.parent is None or span.status == "failed"
        return len(self._spans) < SPANS_MAX + is_notable * _LATE_SPANS_MAX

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
        """Add what a worker process sends: its spans, and pairs of a node's id and its `Timing`."""
        base = self._next_id() if base is None else base
        for span_or_timing in spans:
            if isinstance(span_or_timing, Span):
                if self._has_capacity(span_or_timing):
                    super()._add_from([span_or_timing], offset_s, attempt, base, below)
                continue
            path, worker_timing = span_or_timing
            timing = self._timing(path)
            if timing is not None:
                timing.merge(worker_timing)

    def _timing(self, path: str) -> Timing | None:
        timing = self.nodes.get(path)
        if timing is None and len(self.nodes) < NODES_MAX:
            timing = self.nodes.setdefault(path, Timing())
        return timing

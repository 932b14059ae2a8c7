"""The report of a flow's run, as text, JSON or an HTML page.

It is computed from the *spans* of the run's trace. A span is one run of a *node*, which is a
function or a composition within the flow. `report_page` draws the page.
"""

from __future__ import annotations

import json
import math
import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.runtime import Execution, Span
from holon_actors.util.wire_names import wire_named
from holon_actors.viz.metrics.report_page import page
from holon_actors.viz.node_times import NodeTime, node_times
from holon_actors.viz.tracing.trace_text import waterfall

PERCENTILES = (50, 90, 99)


@wire_named("holon_actors.viz.metrics.run_report.NodeReport")
@dataclass(frozen=True, kw_only=True)
class NodeReport(NodeTime):
    """The times of all runs of one node. Percentiles are of individual runs, in seconds."""

    p50_s: float
    p90_s: float
    p99_s: float
    errors: tuple[str, ...]  # without duplicates


@wire_named("holon_actors.viz.metrics.run_report.RunReport")
@dataclass(frozen=True, kw_only=True)
class RunReport:
    """A run of a flow: its outcome, and the times of its nodes. Times are in seconds.

    `spans` are those of a trace. `error` is the message of the error that the run failed with, or
    "".
    """

    flow: str
    duration: float
    attempts: int
    error: str
    spans: tuple[Span, ...]

    @classmethod
    def of(cls, execution: Execution[Any]) -> RunReport:
        """Return the report of a finished execution that was submitted with `trace=True`. Raises
        `ConfigError`.
        """
        trace = execution.trace
        if trace is None or not execution.done():
            raise ConfigError(
                "RunReport.of(execution): expected a finished execution with trace=True"
            )
        error = "cancelled" if execution.cancelled() else _error_text(execution.exception())
        spans = trace.spans
        return cls(
            flow=trace.flow,
            duration=max((span.start + span.duration for span in spans), default=0.0),
            attempts=execution.attempts,
            error=error,
            spans=spans,
        )

    @property
    def nodes(self) -> list[NodeReport]:
        """The nodes of the flow: parents before their parts."""
        runs: defaultdict[str, list[Span]] = defaultdict(list)
        for span in self.spans:
            runs[span.path].append(span)
        return [_node(node, runs[node.path]) for node in node_times(self.spans)]

    def data(self) -> dict[str, Any]:
        """Return the report as JSON-serializable data."""
        return {
            "flow": self.flow,
            "duration_s": self.duration,
            "attempts": self.attempts,
            "error": self.error or None,
            "nodes": [asdict(node) for node in self.nodes],
        }

    def text(self) -> str:
        """Return the report as text."""
        nodes = self.nodes
        lines = [self.summary(), "", *_table(nodes, waterfall(self.spans))]
        errors: list[str] = []
        for node in nodes:
            errors += (f"{node.label}: {error}" for error in node.errors)
        if errors:
            lines += ["", *errors]
        return "\n".join(lines) + "\n"

    def summary(self) -> str:
        """Return a one-line summary of the run."""
        attempts = "" if self.attempts == 1 else f" in {self.attempts} attempts"
        ended = f"failed with {self.error}" if self.error else "succeeded"
        return f"{self.flow} {ended} after {self.duration:.3f} s{attempts}"

    def html(self) -> str:
        """Return the report as a self-contained HTML page with plots."""
        return page(self)

    def write(self, file: str | os.PathLike[str]) -> None:
        """Write the report in the format that the file extension selects: .html, .json or .txt.
        Raises `ConfigError` for others, and `OSError`.
        """
        Path(file).write_text(self.formatted(Path(file).suffix), encoding="utf-8")

    def formatted(self, suffix: str) -> str:
        """Return the content of a file whose name ends in `suffix`. Raises `ConfigError`."""
        match suffix:
            case ".html":
                return self.html()
            case ".json":
                return json.dumps(self.data(), indent=2) + "\n"
            case ".txt":
                return self.text()
        raise ConfigError(
            f"a report must be FILE.html, FILE.json or FILE.txt; got {suffix or 'no extension'}"
        )


def percentile(values: Sequence[float], percent: float) -> float:
    """Return a percentile of sorted values, by the nearest rank."""
    return values[max(0, math.ceil(len(values) * percent / 100) - 1)]


def _node(node: NodeTime, runs: Sequence[Span]) -> NodeReport:
    times = sorted(span.duration for span in runs)
    p50, p90, p99 = (percentile(times, percent) for percent in PERCENTILES)
    errors = tuple(dict.fromkeys(span.error for span in runs if span.error is not None))
    return NodeReport(**asdict(node), p50_s=p50, p90_s=p90, p99_s=p99, errors=errors)


def _table(nodes: list[NodeReport], bars_by_path: dict[str, str]) -> Iterator[str]:
    """Yield the lines of a table with a row for each node, and a bar for when it ran."""
    titles = ("node", "calls", "failed", "total ms", "p50", "p90", "p99")
    rows = [titles, *map(_row, nodes)]
    label_width, *number_widths = (max(map(len, column)) for column in zip(*rows, strict=True))
    bars = ["when", *(bars_by_path[node.path] for node in nodes)]
    for (label, *numbers), bar in zip(rows, bars, strict=True):
        yield "  ".join([label.ljust(label_width), *map(str.rjust, numbers, number_widths), bar])


def _row(node: NodeReport) -> tuple[str, ...]:
    label = "  " * node.depth + " ".join(node.label.split())
    times_s = (node.total_s, node.p50_s, node.p90_s, node.p99_s)
    milliseconds = [f"{seconds * 1000:.2f}" for seconds in times_s]
    return (label, str(node.calls), str(node.failed or ""), *milliseconds)


def _error_text(error: BaseException | None) -> str:
    return "" if error is None else f"{type(error).__name__}: {error}"

"""Shows how long each node of a flow took, for `holon run --trace`: as a table or as JSON."""

from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from holon_actors.cli.output.table import table_text
from holon_actors.runtime import Span
from holon_actors.viz.node_times import node_times
from holon_actors.viz.tracing.trace_text import waterfall


def timing_table(spans: Sequence[Span]) -> str:
    """Return a table of the nodes' times in milliseconds, with a bar that shows when each ran."""
    lines = waterfall(spans)
    rows = [
        {
            "node": "  " * node.depth + node.label,
            "calls": node.calls,
            "failed": node.failed or None,
            "total ms": round(node.total_s * 1000, 2),
            "own ms": round(node.own_s * 1000, 2),
            "when": lines[node.path],
        }
        for node in node_times(spans)
    ]
    return table_text(rows, title="where the time went")


def timing_data(spans: Sequence[Span]) -> list[dict[str, Any]]:
    """Return the times of the nodes in JSON form."""
    return [asdict(node) for node in node_times(spans)]

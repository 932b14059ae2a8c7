"""Makes the list of all metrics in `docs/reference/metrics.md`, from their declarations.

`make reference` writes it.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterator

from holon_actors.actors import metrics as actors
from holon_actors.distributed.consensus import metrics as raft
from holon_actors.distributed.coordinator import coordinator as coordinator
from holon_actors.durable import metrics as durable
from holon_actors.integrations.consuming import metrics as consumers
from holon_actors.mesh import metrics as mesh
from holon_actors.runtime.monitoring import metrics as engine
from holon_actors.serving import metrics as flows
from holon_actors.telemetry import store_losses
from holon_actors.telemetry.metric_values import Metric

__all__ = ["ALL_METRICS", "metrics_page"]

METRICS_BY_PART: dict[str, tuple[Metric, ...]] = {
    "Actor and link metrics": actors.METRICS,
    "Engine metrics": engine.METRICS,
    "Served flow metrics": flows.METRICS,
    "Mesh metrics": mesh.METRICS,
    "Coordinator metrics": coordinator.METRICS,
    "Durable job metrics": durable.METRICS,
    "Metrics of stored actors": (durable.DEAD_LETTERS,),
    "Raft metrics": raft.METRICS,
    "Consumer metrics": consumers.METRICS,
    "Redis store metrics": store_losses.METRICS,
}
ALL_METRICS = tuple(metric for part in METRICS_BY_PART.values() for metric in part)


def metrics_page() -> str:
    """Return the text of the page."""
    return "\n".join(["# All metrics\n", *_entries()])


def _entries() -> Iterator[str]:
    yield "Each entry has the metric's name, its type and labels, and what it measures."
    for part, metrics in METRICS_BY_PART.items():
        yield f"\n## {part}\n"
        for metric in metrics:
            labels = ", ".join(f"`{label}`" for label in metric.labels)
            kind = f"{metric.kind} by {labels}" if labels else metric.kind
            line = f"- `{metric.name}` ({kind}): {metric.meaning}"
            yield textwrap.fill(line, 120, subsequent_indent="  ", break_on_hyphens=False)

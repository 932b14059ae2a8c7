"""Makes the table of all metrics in `docs/observability.md`, from their declarations.

`make reference` writes it.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from holon_actors.actors import metrics as actors
from holon_actors.distributed.consensus import metrics as raft
from holon_actors.distributed.coordinator import metrics as coordinator
from holon_actors.integrations.consuming import metrics as consumers
from holon_actors.mesh import metrics as mesh
from holon_actors.metric_values import Metric
from holon_actors.runtime import metrics as engine
from holon_actors.serving import metrics as flows

__all__ = ["ALL_METRICS", "PAGE", "written"]

METRICS_BY_PART: dict[str, tuple[Metric, ...]] = {
    "Actors and links": actors.METRICS,
    "Engines": engine.METRICS,
    "Served flows": flows.METRICS,
    "Mesh": mesh.METRICS,
    "Coordinator": coordinator.METRICS,
    "Raft": raft.METRICS,
    "Consumers": consumers.METRICS,
}
ALL_METRICS = tuple(metric for part in METRICS_BY_PART.values() for metric in part)

PAGE = Path(__file__).parents[2] / "docs" / "observability.md"
HEADING = "## All metrics\n"


def written() -> str:
    """The text of the page, with the present table at its end."""
    before, _, _ = PAGE.read_text().partition(HEADING)
    return "\n".join([before + HEADING, *_table(), ""])


def _table() -> Iterator[str]:
    yield "| metric | kind | labels | has |"
    yield "|---|---|---|---|"
    for part, metrics in METRICS_BY_PART.items():
        yield f"| **{part}** | | | |"
        for metric in metrics:
            labels = ", ".join(f"`{label}`" for label in metric.labels)
            yield f"| `{metric.name}` | {metric.kind} | {labels} | {metric.meaning} |"


if __name__ == "__main__":
    PAGE.write_text(written())

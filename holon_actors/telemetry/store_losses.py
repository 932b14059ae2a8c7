"""Counts the events in which an outside store has lost data, or may have.

Stores and locks belong to no actor system, so the counts are those of the whole process.
"""

from collections import Counter

from holon_actors.telemetry.metric_values import Metric, Readings

LOSSES = Metric(
    "holon_store_losses_total",
    "counter",
    "Keys that Redis has evicted or lost, and failovers and reconnections that may have lost data.",
    ("cause",),
    largest=True,  # all systems of a process have the same counts
)
METRICS = (LOSSES,)

_counts: Counter[str] = Counter()


def count_loss(cause: str, count: int = 1) -> None:
    """Count events of one cause."""
    _counts[cause] += count


def read_losses(readings: Readings) -> None:
    """Add the counts of the causes that have occurred."""
    for cause, count in _counts.copy().items():
        readings.add(LOSSES, count, cause)

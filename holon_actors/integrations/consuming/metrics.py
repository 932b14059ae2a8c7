"""The metrics of consumers, by the topic or stream that they read.

The values are read from a consumer's `Session`, which is its current connection to the broker.
"""

from collections.abc import Mapping

from holon_actors.integrations.consuming.session import Session
from holon_actors.telemetry.metric_values import Metric, Readings

SOURCE = ("source",)
MESSAGES = Metric(
    "holon_consumer_messages_total",
    "counter",
    "Messages that were processed or dead-lettered, and failed attempts.",
    ("source", "outcome"),
)
IN_FLIGHT = Metric("holon_consumer_messages_under_way", "gauge", "Messages in flight.", SOURCE)
LAG = Metric("holon_consumer_lag", "gauge", "Messages that no consumer has started.", SOURCE)
SILENT = Metric(
    "holon_consumer_silent_seconds",
    "gauge",
    "The time since the broker last responded.",
    SOURCE,
    largest=True,
)
LOST = Metric(
    "holon_consumer_lost_total",
    "counter",
    "Messages that the broker deleted before the group had processed them.",
    SOURCE,
)

METRICS = (MESSAGES, IN_FLIGHT, LAG, SILENT, LOST)


def read_consumer(
    session: Session, counts: Mapping[str, int], silent_s: float, readings: Readings
) -> None:
    """Add what a consumer does."""
    source = session.source
    for outcome, count in counts.items():
        readings.add(MESSAGES, count, source.name, outcome)
    readings.add(IN_FLIGHT, session.intake.in_flight, source.name)
    if source.lag is not None:
        readings.add(LAG, source.lag, source.name)
    readings.add(LOST, session.lost, source.name)
    readings.add(SILENT, silent_s, source.name)

"""Offers the metrics of an actor system to `prometheus-client`, which this module imports.

Holon measures without that library, and collects its values in `Readings`. The registry here turns
them into the library's metric families at each scrape.
"""

from collections.abc import Iterable, Iterator
from weakref import ref

from prometheus_client import CollectorRegistry
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)

from holon_actors.actors import ActorSystem
from holon_actors.actors.metrics import read_system
from holon_actors.telemetry.application_metrics import texts_of
from holon_actors.telemetry.metric_values import Distribution, Readings


class SystemRegistry(CollectorRegistry):
    """The metrics of an actor system, and those that the program has added."""

    def __init__(self, system: ActorSystem) -> None:
        super().__init__()
        self._system = ref(system)
        system.add_metrics(self._read_added)

    def collect(self) -> Iterable[Metric]:
        """Return all metrics as they are now. Any thread may call this."""
        system = self._system()
        if system is not None:
            yield from _families(read_system(system))
        yield from super().collect()

    def _read_added(self, readings: Readings) -> None:
        """Add the metrics that the program has registered here to the system's `Readings`, from
        which Holon's servers show their metrics.
        """
        readings.add_texts(texts_of(super().collect()))


def registry_of(system: ActorSystem) -> SystemRegistry:
    """Return a system's registry. An existing one is found among the sources of its metrics."""
    for source in system.metric_sources:
        owner = getattr(source, "__self__", None)
        if isinstance(owner, SystemRegistry):
            return owner
    return SystemRegistry(system)


def _families(readings: Readings) -> Iterator[Metric]:
    for metric, values in readings:
        family = _FAMILIES[metric.kind](metric.name, metric.meaning, labels=metric.labels)
        for labels, value in values.items():
            if isinstance(value, Distribution):
                family.add_metric(labels, value.buckets(), value.total)
            else:
                family.add_metric(labels, value)
        yield family


_FAMILIES = {
    "counter": CounterMetricFamily,
    "gauge": GaugeMetricFamily,
    "histogram": HistogramMetricFamily,
}

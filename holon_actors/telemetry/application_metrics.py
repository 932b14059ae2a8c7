"""Exports the metrics that a program keeps with `prometheus-client`, together with Holon's own.

That library is optional, and is imported here only if the program has imported it already. A
*family* is its name for one metric with all of its samples.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.telemetry.metric_values import Readings
from holon_actors.util.free_threading import start_without_context

if TYPE_CHECKING:
    from prometheus_client.metrics_core import Metric as Family


# How long a scrape waits for the collectors of the default registry, which may do I/O.
_WAIT_S = 0.2
_ADDITIVE = ("counter", "histogram", "summary")  # the types whose values add up over processes

_log = logging.getLogger("holon_actors")


class _Families(NamedTuple):
    """A minimal registry, as `generate_latest` needs one."""

    families: list[Family]

    def collect(self) -> list[Family]:
        return self.families


def texts_of(families: Iterable[Family]) -> dict[str, str]:
    """Return metrics in the text format, by the name that they have there."""
    from prometheus_client import generate_latest  # noqa: PLC0415  # an extra

    texts = {}
    for family in families:
        registry: Any = _Families([family])
        text = generate_latest(registry).decode()
        _, _, name, _ = text.split(" ", 3)  # the text starts with "# HELP NAME ..."
        texts[name] = text
    return texts


class _DefaultRegistry:
    """Reads the default registry in a thread. If that is slow, a scrape gets the last result."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._texts: dict[str, str] = {}
        self._last_error = ""

    def read(self, registry: Any) -> dict[str, str]:
        with self._lock:
            if self._thread is not None and self._thread.is_alive():
                return self._texts
            self._thread = thread = threading.Thread(
                target=self._collect, args=[registry], name="holon-metrics", daemon=True
            )
            start_without_context(thread.start)
        thread.join(_WAIT_S)
        return self._texts

    def _collect(self, registry: Any) -> None:
        families: list[Family] = []
        try:
            # With `+=`, the families that were collected before an error are kept.
            families += registry.collect()
        except Exception as error:  # noqa: BLE001  # no caller waits for it
            if repr(error) != self._last_error:
                self._last_error = repr(error)
                _log.exception("a collector of the default Prometheus registry has failed")
        self._texts = texts_of(families)


_DEFAULT_REGISTRY = _DefaultRegistry()


def read_default_registry(readings: Readings) -> None:
    """Add the metrics of the default registry, if the program uses that library."""
    registry = getattr(sys.modules.get("prometheus_client"), "REGISTRY", None)
    if registry is not None:
        readings.add_texts(_DEFAULT_REGISTRY.read(registry))


class ApplicationTotals:
    """The metrics of several processes. Counters, histograms and summaries are added up. Any other
    sample gets the label `pid`, as only the program knows how to aggregate it.
    """

    def __init__(self) -> None:
        self._families: dict[str, tuple[str, str]] = {}  # by name: the help text and the type
        # By family, and then by the name and the labels of a sample.
        self._values: dict[str, dict[tuple[str, tuple[tuple[str, str], ...]], float]] = {}

    def add(self, texts: Iterable[str], pid: int | None) -> None:
        """Add the metrics of a process. Without `pid`, only those that are added up."""
        for text in texts:
            # The text may parse as two families. The second has only the `_created` times, and is
            # ignored.
            family = next(_parsed(text), None)
            if family is None:
                continue
            if pid is None and family.type not in _ADDITIVE:
                continue
            pid_label = {} if family.type in _ADDITIVE else {"pid": str(pid)}
            for sample in family.samples:
                self._add(family, sample.name, pid_label | sample.labels, sample.value)

    def _add(self, family: Family, name: str, labels: Mapping[str, str], value: float) -> None:
        _, first_type = self._families.setdefault(family.name, (family.documentation, family.type))
        if first_type == family.type:  # during a reload, processes may disagree about the type
            values = self._values.setdefault(family.name, {})
            key = name, tuple(sorted(labels.items()))
            values[key] = values.get(key, 0.0) + value

    def take(self, other: ApplicationTotals) -> None:
        """Add all that another object has."""
        for family in other._as_families():
            for sample in family.samples:
                self._add(family, sample.name, sample.labels, sample.value)

    def texts(self) -> dict[str, str]:
        """Return the totals as `texts_of` does."""
        return texts_of(self._as_families()) if self._families else {}

    def _as_families(self) -> Iterator[Family]:
        for name, (documentation, kind) in self._families.items():
            from prometheus_client.metrics_core import Metric  # noqa: PLC0415  # an extra

            family = Metric(name, documentation, kind)
            for (sample_name, labels), value in self._values[name].items():
                family.add_sample(sample_name, dict(labels), value)
            yield family


def _parsed(text: str) -> Iterator[Family]:
    from prometheus_client.parser import text_string_to_metric_families  # noqa: PLC0415  # an extra

    return iter(text_string_to_metric_families(text))

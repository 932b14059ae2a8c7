"""Adds up the metrics of several processes, so that they look like those of one server.

A process sends its readings *packed*: as a list of `[metric, values]`, where `metric` has the
fields of a `Metric` as plain values. This module does no I/O.

*Readings* are the current values of all metrics of a process.
"""

import os
from collections.abc import Hashable
from dataclasses import astuple
from typing import Any

from holon_actors.telemetry.application_metrics import ApplicationTotals
from holon_actors.telemetry.metric_values import Distribution, Metric, Readings

PROCESSES = Metric("holon_serve_processes", "gauge", "Processes that take calls.")
RESTARTS = Metric(
    "holon_serve_process_restarts_total", "counter", "Processes that died and were replaced."
)
METRICS = (PROCESSES, RESTARTS)

# The application's own metrics are Prometheus text, for which the packed form has no place. They
# are sent as a pseudo-metric of this name, without values, whose label names are the process id and
# the texts.
_APPLICATION = "holon_application"


def packed(readings: Readings) -> list[Any]:
    """Return readings as plain values."""
    entries = [
        [
            astuple(metric),
            [
                [labels, astuple(value) if isinstance(value, Distribution) else value]
                for labels, value in values.items()
            ],
        ]
        for metric, values in readings
    ]
    if not readings.texts:
        return entries
    application = (_APPLICATION, "gauge", "", [str(os.getpid()), *readings.texts.values()], False)
    return [*entries, [application, []]]


class ProcessMetrics:
    """The latest readings of each process. A counter keeps what ended processes have counted."""

    def __init__(self) -> None:
        self._latest: dict[Hashable, list[Any]] = {}
        self._of_ended = Readings()  # the counts of the processes that have ended
        self._application_of_ended = ApplicationTotals()  # the same for the application's metrics
        self.restarts = 0

    def note(self, process: Hashable, readings: list[Any]) -> None:
        """Replace the readings of a process."""
        self._latest[process] = readings

    def end(self, process: Hashable) -> None:
        """Forget the gauges of a process that has ended, and keep its counts in the totals."""
        readings = self._latest.pop(process, [])
        counts = [
            (metric, values) for metric, values in readings if Metric(*metric).kind != "gauge"
        ]
        _add(self._of_ended, counts)
        for _, *texts in _application_in(readings):
            self._application_of_ended.add(texts, None)

    def text(self, processes: int) -> str:
        """Return the sums as Prometheus text."""
        total = Readings()
        application = ApplicationTotals()
        for readings in self._latest.values():
            _add(
                total,
                [(metric, values) for metric, values in readings if metric[0] != _APPLICATION],
            )
            for pid, *texts in _application_in(readings):
                application.add(texts, int(pid))
        application.take(self._application_of_ended)
        total.add_texts(application.texts())
        total.take(self._of_ended)
        total.add(PROCESSES, processes)
        total.add(RESTARTS, self.restarts)
        return total.text()


def _application_in(readings: list[Any]) -> list[list[str]]:
    """Return the process id and the texts of the application's metrics, if there are any."""
    return [label_names for (name, _, _, label_names, _), _ in readings if name == _APPLICATION]


def _add(total: Readings, readings: list[Any]) -> None:
    """Add packed readings to `total`."""
    for (name, kind, meaning, label_names, largest), values in readings:
        metric = Metric(name, kind, meaning, tuple(label_names), largest)
        total.declare(metric)
        for labels, value in values:
            total.add(metric, Distribution(*value) if isinstance(value, list) else value, *labels)

"""The metrics of several processes as those of one server. Does no I/O."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import astuple
from typing import Any

from holon_actors.telemetry.metric_values import Distribution, Metric, Readings

__all__ = ["ProcessMetrics", "packed"]

PROCESSES = Metric("holon_serve_processes", "gauge", "Processes that take calls.")
RESTARTS = Metric(
    "holon_serve_process_restarts_total", "counter", "Processes that died and were replaced."
)
METRICS = (PROCESSES, RESTARTS)


def packed(readings: Readings) -> list[Any]:
    """Return readings as plain values."""
    return [
        [
            astuple(metric),
            [
                [labels, astuple(value) if isinstance(value, Distribution) else value]
                for labels, value in values.items()
            ],
        ]
        for metric, values in readings
    ]


class ProcessMetrics:
    """The latest readings of each process. A counter keeps what ended processes have counted."""

    def __init__(self) -> None:
        self._latest: dict[Hashable, list[Any]] = {}
        self._of_ended = Readings()
        self.restarts = 0

    def note(self, process: Hashable, readings: list[Any]) -> None:
        """Replace the readings of a process."""
        self._latest[process] = readings

    def end(self, process: Hashable) -> None:
        """Keep only the counts of a process."""
        counts = [each for each in self._latest.pop(process, []) if each[0][1] != "gauge"]
        _add(self._of_ended, counts)

    def text(self, processes: int) -> str:
        """Return the sums as Prometheus text."""
        total = Readings()
        for readings in self._latest.values():
            _add(total, readings)
        total.take(self._of_ended)
        total.add(PROCESSES, processes)
        total.add(RESTARTS, self.restarts)
        return total.text()


def _add(total: Readings, readings: list[Any]) -> None:
    for (name, kind, meaning, label_names, largest), values in readings:
        metric = Metric(name, kind, meaning, tuple(label_names), largest)
        total.declare(metric)
        for labels, value in values:
            total.add(metric, Distribution(*value) if isinstance(value, list) else value, *labels)

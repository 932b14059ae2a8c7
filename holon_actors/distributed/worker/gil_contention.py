"""Decides whether tasks in threads take turns on one core because they need the GIL.

CPU time alone cannot show this: tasks that release the GIL get no more of it on a busy machine, and
neither do tasks that sleep half of the time. So a sample also records whether the GIL was taken.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass

_WINDOW_S = 1.5  # shorter: a burst of work is reported
_SAMPLES_MIN = 5
_GIL_TAKEN_MIN = 0.75  # of the samples
_AT_ONCE_MIN = 1.5  # CPU-bound tasks, on average
_CORES_MIN, _CORES_MAX = 0.1, 1.25  # that the tasks use together
_OF_PROCESS_MIN = 0.6  # of its CPU time; below that, something else holds the GIL
_OF_BUSIEST_MIN = 0.25  # of its CPU time; a thread below that mostly waits


@dataclass(frozen=True, slots=True)
class Sample:
    """What has happened since the sample before."""

    seconds: float
    gil_was_taken: bool  # when the sampling thread wanted it
    process_cpu_s: float
    task_cpu_s: Mapping[tuple[int, str], float]  # of the busy threads, by thread and flow


class GilContention:
    """Judges samples, one window at a time."""

    def __init__(self) -> None:
        self._window: list[Sample] = []

    def add(self, sample: Sample) -> list[str]:
        """Return the flows whose tasks have shared a core, if this sample completes a window."""
        if len(sample.task_cpu_s) < 2 and not self._window:
            return []
        window = self._window
        window.append(sample)
        if len(window) < _SAMPLES_MIN or sum(each.seconds for each in window) < _WINDOW_S:
            return []
        self._window = []
        return _contending(window)


def _contending(window: list[Sample]) -> list[str]:
    cpu_s: defaultdict[tuple[int, str], float] = defaultdict(float)
    present: Counter[tuple[int, str]] = Counter()
    for sample in window:
        present.update(sample.task_cpu_s.keys())
        for task, used_s in sample.task_cpu_s.items():
            cpu_s[task] += used_s
    total_s = sum(cpu_s.values())
    if (
        sum(each.gil_was_taken for each in window) < _GIL_TAKEN_MIN * len(window)
        or not _CORES_MIN <= total_s / sum(each.seconds for each in window) <= _CORES_MAX
        or total_s < _OF_PROCESS_MIN * sum(each.process_cpu_s for each in window)
    ):
        return []
    least_s = _OF_BUSIEST_MIN * max(cpu_s.values())
    bound = [task for task, used_s in cpu_s.items() if used_s >= least_s]
    at_once = sum(present[task] for task in bound) / len(window)
    return sorted({flow for _, flow in bound}) if at_once >= _AT_ONCE_MIN else []

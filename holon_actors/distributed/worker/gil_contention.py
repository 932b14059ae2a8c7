"""Decides whether tasks in threads take turns on one core because they need the GIL.

CPU time alone cannot show this: tasks that release the GIL get no more of it on a busy machine, and
neither do tasks that sleep half of the time. So a sample also records whether the GIL was taken.

`gil_watch` takes the samples. A *window* is a series of consecutive samples that are judged
together.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass

# A window has at least this length and number of samples. A shorter one would report mere bursts.
_WINDOW_S = 1.5
_SAMPLES_MIN = 5
# The GIL must have been taken in this share of the samples.
_GIL_TAKEN_MIN = 0.75
# On average, this many CPU-bound tasks must have run at once.
_AT_ONCE_MIN = 1.5
# Together the tasks must have used about one core, or less on a busy machine.
_CORES_MIN = 0.1
_CORES_MAX = 1.25
# The tasks must have this share of the process's CPU time. Otherwise something else holds the GIL.
_OF_PROCESS_MIN = 0.6
# A thread counts as CPU-bound if it has this share of the CPU time of the busiest one.
_OF_BUSIEST_MIN = 0.25


@dataclass(frozen=True, slots=True)
class Sample:
    """What has happened since the sample before."""

    seconds: float
    gil_was_taken: bool  # Another thread had the GIL when the sampling thread wanted it.
    process_cpu_s: float
    task_cpu_s: Mapping[tuple[int, str], float]  # the CPU time of busy threads, by thread and flow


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
        if len(window) < _SAMPLES_MIN or _length_s(window) < _WINDOW_S:
            return []
        self._window = []
        return _contending(window)


def _length_s(window: list[Sample]) -> float:
    return sum(sample.seconds for sample in window)


def _contending(window: list[Sample]) -> list[str]:
    """Return the flows whose tasks have competed for the GIL during a window, if any."""
    cpu_s: defaultdict[tuple[int, str], float] = defaultdict(float)
    samples_by_task: Counter[tuple[int, str]] = Counter()
    for sample in window:
        samples_by_task.update(sample.task_cpu_s.keys())
        for task, used_s in sample.task_cpu_s.items():
            cpu_s[task] += used_s
    total_s = sum(cpu_s.values())

    if sum(sample.gil_was_taken for sample in window) < _GIL_TAKEN_MIN * len(window):
        return []
    if not _CORES_MIN <= total_s / _length_s(window) <= _CORES_MAX:
        return []
    if total_s < _OF_PROCESS_MIN * sum(sample.process_cpu_s for sample in window):
        return []

    least_s = _OF_BUSIEST_MIN * max(cpu_s.values())
    cpu_bound = [task for task, used_s in cpu_s.items() if used_s >= least_s]
    at_once = sum(samples_by_task[task] for task in cpu_bound) / len(window)
    return sorted({flow for _, flow in cpu_bound}) if at_once >= _AT_ONCE_MIN else []

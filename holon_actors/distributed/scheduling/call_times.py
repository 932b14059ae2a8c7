"""Estimates the *fixed cost* of a call: the time that it takes however few tasks it gets.

A round trip to a model's service is such a cost. Smaller calls do not avoid it, but only repeat it.

Two calls of different sizes give a line of time over size, and the fixed cost is its time at size
zero. Only the quickest calls are compared, because others may have loaded a model first, or shared
a busy machine.
"""

from typing import NamedTuple

# Two calls are compared only if one has this many times the tasks of the other. Between closer
# sizes, noise would decide the result.
_SIZE_RATIO_MIN = 1.5


class _Call(NamedTuple):
    tasks: int
    took_s: float


class CallTimes:
    """The times of one job's calls. `fixed_s` is 0 until calls of different sizes have finished."""

    __slots__ = ("_quickest", "fixed_s")

    def __init__(self) -> None:
        self.fixed_s = 0.0
        # The quickest call with 1 task, with 2 to 3, with 4 to 7 and so on, by that number's bits.
        self._quickest: dict[int, _Call] = {}

    def has_measured(self, tasks: int) -> bool:
        """Return whether a call of about this size has finished."""
        return tasks.bit_length() in self._quickest

    def note(self, tasks: int, took_s: float) -> None:
        """Record a call that has finished."""
        quickest = self._quickest.get(tasks.bit_length())
        if quickest is None or took_s < quickest.took_s:
            self._quickest[tasks.bit_length()] = _Call(tasks, took_s)
            self.fixed_s = _fixed_cost_s(list(self._quickest.values()))


def _fixed_cost_s(calls: list[_Call]) -> float:
    smallest = min(calls, key=lambda call: call.tasks)
    fixed_s = 0.0
    for call in calls:
        if call.tasks >= _SIZE_RATIO_MIN * smallest.tasks:
            task_s = (call.took_s - smallest.took_s) / (call.tasks - smallest.tasks)
            fixed_s = max(fixed_s, smallest.took_s - task_s * smallest.tasks)
    shortest_s = min(call.took_s for call in calls)
    return min(fixed_s, shortest_s)

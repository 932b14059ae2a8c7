"""Limits how many calls are dropped because their time was over when they came.

Usually nobody waits for such a call any more. But a caller that computes its deadlines with a wrong
clock sends nothing else, and would never get an answer.
"""

from __future__ import annotations

from math import inf

__all__ = ["DropLimit"]

WINDOW_S = 10.0
SHARE_MAX = 0.2  # of the calls in this time
DROPS_MIN = 10  # may be dropped in this time, however few calls come


class DropLimit:
    """Decides which expired calls of one flow are dropped."""

    __slots__ = ("_calls_before", "_dropped", "_since")

    def __init__(self) -> None:
        self._since = -inf
        self._calls_before = 0
        self._dropped = 0

    def may_drop(self, calls: int, now: float) -> bool:
        """Return whether to drop an expired call, and count it. `calls` is the number of all calls
        of the flow so far.
        """
        if now - self._since >= WINDOW_S:
            self._since, self._calls_before, self._dropped = now, calls, 0
        if self._dropped >= max(DROPS_MIN, SHARE_MAX * (calls - self._calls_before)):
            return False
        self._dropped += 1
        return True

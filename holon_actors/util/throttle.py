"""Limits how often something is reported. Pure: the time is an argument."""

import math


class Throttle:
    """Admits up to `most` events in `window_s` seconds and counts the rest.

    A window starts with the first event after the end of the previous window.
    """

    __slots__ = ("_count", "_left_out", "_most", "_window_s", "_window_start")

    def __init__(self, most: int, window_s: float = 1.0) -> None:
        self._most = most
        self._window_s = window_s
        self._window_start = -math.inf
        self._count = 0  # events in this window, admitted or not
        self._left_out = 0

    def admit(self, now: float) -> bool:
        """Return whether an event at the time `now` is within the limit; otherwise count it."""
        if now - self._window_start >= self._window_s:
            self._window_start = now
            self._count = 0
        self._count += 1
        if self._count <= self._most:
            return True
        self._left_out += 1
        return False

    def drain(self) -> int:
        """Return the number of events left out since the last call."""
        left_out = self._left_out
        self._left_out = 0
        return left_out

"""The lease of a host of stored actors: its right to let them take a step.

Each read of the store that shows the host's entry without a mark grants it anew: see `roster`. It
*lapses* whenever a read is late, which only suspends the actors that want to run meanwhile.
"""

import math
from collections import deque

_USUAL_BEATS = 0.6
_IN_TOUCH_BEATS = 2
_SLOW_PART = 0.4  # Two reads in a row that take this part of the lease make it longer.
_SLOW_FACTOR = 4  # It then lasts for so many such reads.
_RECENT_READS = 3  # It becomes shorter again once so many reads in a row need much less.


class StoreLease:
    """The lease of one host on one store."""

    def __init__(self, heartbeat_s: float) -> None:
        self.valid_until = -math.inf
        self.length_s = _USUAL_BEATS * heartbeat_s  # The host is to have this in its entry.
        self.read_every_s = self.length_s / 2
        self._usual_s = self.length_s
        self._heartbeat_s = heartbeat_s
        self._in_touch_until = -math.inf
        self._recent_reads_s = deque([0.0], maxlen=_RECENT_READS)

    @property
    def patience_s(self) -> float:
        """How long the store may be silent before that counts as an outage."""
        return max(_IN_TOUCH_BEATS * self._heartbeat_s, self.length_s)

    def is_valid(self, now: float) -> bool:
        """Return whether the actors may take a step."""
        return now < self.valid_until

    def is_in_touch(self, now: float) -> bool:
        """Return whether the lease is valid, or can be expected back at any moment."""
        return now < self._in_touch_until

    def grant(self, ends_at: float, now: float) -> None:
        """Let the lease last until a time."""
        self.valid_until = ends_at
        self._in_touch_until = now + self.patience_s

    def expect_at(self, at: float) -> None:
        """Note when the next read begins, if that is not at the usual time."""
        self._in_touch_until = at + self.patience_s

    def clear(self) -> None:
        """End the lease."""
        self.valid_until = self._in_touch_until = -math.inf

    def adapt(self, read_s: float, now: float) -> None:
        """Follow the duration of a read. A lease that ends before its read returns is of no use."""
        lasting_s = min(read_s, self._recent_reads_s[-1])
        self._recent_reads_s.append(read_s)
        needed_s = max(self._usual_s, _SLOW_FACTOR * max(self._recent_reads_s))
        if lasting_s > _SLOW_PART * self.length_s:
            self.length_s = _SLOW_FACTOR * lasting_s
        elif needed_s == self._usual_s or needed_s <= self.length_s / 2:
            self.length_s = needed_s
            # Once the entry has the shorter length, no other host waits for the longer one.
            self.valid_until = min(self.valid_until, now + self.length_s)

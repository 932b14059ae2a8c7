"""Decides how many jobs a consumer claims beyond its free slots. No I/O.

Such a *prefetched* job waits in a busy consumer, where no other can take it. So a job is first left
in its queue for a moment, in which any consumer with a free slot claims it.
"""

from collections.abc import Sequence

_LEFT_TO_OTHERS_S = 0.5  # A consumer that gets no notifications polls twice in this time.


class Prefetch:
    """Its times are those of the store."""

    def __init__(self) -> None:
        self.is_waiting = False  # True if the last poll has left a job to other consumers.
        self._surplus_since: float | None = None

    def count_to_claim(self, ready_times: Sequence[float], free_slots: int, now: float) -> int:
        """Return how many of the next jobs to claim, given when each has become ready."""
        surplus = ready_times[free_slots:]
        self.is_waiting = False
        if not surplus:
            self._surplus_since = None
            return len(ready_times)
        # Old jobs can appear to all consumers at once, as at the end of a suspension.
        if self._surplus_since is None or self._surplus_since > now:
            self._surplus_since = now
        for position, ready_at in enumerate(surplus, free_slots):
            if now - max(ready_at, self._surplus_since) < _LEFT_TO_OTHERS_S:
                self.is_waiting = True
                return position
        return len(ready_times)

"""Estimates the time of a store's clock between two reads."""

from __future__ import annotations

__all__ = ["StoreClock"]

_DRIFT = 1e-3  # by which two clocks may differ, in seconds per second
_SLEW = 0.1  # the same, while a time daemon corrects one of them
_SLEW_MAX_S = 1.0


class StoreClock:
    """The store's time between two reads. It lies between a lower and an upper bound, as it is not
    known at which moment of a read the store has read its clock.
    """

    def __init__(self) -> None:
        self._lower = self._upper = 0.0  # the store's time minus the local time
        self._at: float | None = None

    def observe(self, started: float, finished: float, now: float) -> None:
        """Record the store's time `now`, read between the local times `started` and `finished`."""
        lower = now - finished
        upper = now - started + (finished - started) * _SLEW
        if self._at is not None:
            drift = abs(finished - self._at) * _DRIFT
            tighter = (
                max(lower, self._lower - drift),
                min(upper, self._upper + self.margin(finished)),
            )
            if tighter[0] <= tighter[1]:  # else one of the clocks was set
                lower, upper = tighter
        self._lower = lower
        self._upper = upper
        self._at = finished

    def earliest(self, local: float) -> float:
        """Return a time that the store's clock has reached."""
        return local + self._lower

    def latest(self, local: float) -> float:
        """Return a time that the store's clock has not passed, if both clocks have one speed."""
        return local + self._upper

    def margin(self, local: float) -> float:
        """Return by how much the store's clock may be past `latest`, if they have not."""
        elapsed = 0.0 if self._at is None else local - self._at
        return -elapsed if elapsed < 0 else max(min(elapsed * _SLEW, _SLEW_MAX_S), elapsed * _DRIFT)

"""The latency of an endpoint: jumps to a slow answer at once, and forgets it slowly.

This is the peak-sensitive moving average of Finagle's balancer. Answers come at uneven times, so an
old value counts by its age: exp(-age / window).

All values fade at the same rate, so their order does not depend on the time at which they are
compared. Nor does that of their ranks: the logarithm of a value, plus the time of its making as a
share of the window. The balancer compares ranks, and needs no `exp` for it.
"""

from __future__ import annotations

from math import exp, inf, log
from typing import Final

__all__ = ["LEAST_S", "UNKNOWN", "PeakLatency"]

UNKNOWN: Final = -inf  # the rank of an endpoint that has not answered yet
LEAST_S = 1e-9  # has a logarithm


class PeakLatency:
    """Learns what one more call would take."""

    __slots__ = ("_at", "_value_s", "_window_s")

    def __init__(self, window_s: float) -> None:
        self._window_s = window_s
        self._value_s = 0.0
        self._at = -inf

    def observe(self, latency_s: float, now: float) -> float:
        """Take in the latency of a call that has ended. Returns the rank: the endpoint with the
        lower one is the faster, whenever they are compared.
        """
        # While nothing is heard the value falls, so that a slow endpoint is tried again.
        kept = exp(min(0.0, self._at - now) / self._window_s)
        value_s = self._value_s * kept
        if latency_s < value_s:
            latency_s = value_s + latency_s * (1 - kept)
        self._value_s = max(latency_s, LEAST_S)
        self._at = now
        return log(self._value_s) + now / self._window_s

    def forget(self) -> None:
        """Begin anew, as the endpoint may have done."""
        self._value_s = 0.0

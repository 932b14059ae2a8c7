"""Estimates the time within which a share of recent calls ended, without keeping their latencies.

Each call moves the estimate by a small step: up if the call took longer, else down. The steps are
such that up and down cancel each other out at the wanted share. They are relative to the estimate,
as flows take from microseconds to minutes. After an incident in which all calls were slow, some
hundred quick ones bring the estimate down again.
"""

_STEP = 0.1  # scales the relative step by which one call moves the estimate
_SAMPLE = 20  # The first estimate is taken from this many calls.
_LEAST_S = 1e-6  # The estimate stays above zero, from where no relative step could raise it.


class LatencyQuantile:
    """Estimates a quantile of the latencies of one flow."""

    __slots__ = ("_down", "_first", "_share", "_up", "_value_s")

    def __init__(self, share: float) -> None:
        self._share = share
        self._up = 1 + _STEP * share
        self._down = 1 - _STEP * (1 - share)
        self._first: list[float] | None = []
        self._value_s = 0.0

    def observe(self, latency_s: float) -> None:
        """Record the latency of a call that has ended."""
        if self._first is not None:
            self._start(self._first, latency_s)
        elif latency_s > self._value_s:
            self._value_s *= self._up
        elif self._value_s > _LEAST_S:
            self._value_s *= self._down

    def _start(self, first: list[float], latency_s: float) -> None:
        first.append(latency_s)
        if len(first) == _SAMPLE:
            self._value_s = max(_LEAST_S, sorted(first)[int(self._share * _SAMPLE)])
            self._first = None

    def value_s(self, unknown_s: float) -> float:
        """Return the estimate in seconds, or `unknown_s` after too few calls."""
        return self._value_s if self._first is None else unknown_s

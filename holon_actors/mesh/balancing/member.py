"""An endpoint as its balancer sees it: its load, its latency and its breaker.

The strategies in `pool.py` compare members by their calls in flight and by two measures of speed.
`slowness` follows the peak latency, so it reacts to one slow reply. `pace` follows the average. A
member's *share* is its weight, which is reduced while a new member warms up (*slow start*).

The *rank* of a latency is a number by which it can be compared with those measured at other times
(see `PeakLatency`). The *breaker* decides when the endpoint is *ejected*, and so gets no calls. An
*outlier* is ejected because far fewer of its calls succeed than those of the others.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import exp, inf, log
from typing import TYPE_CHECKING, Final

from holon_actors.mesh.balancing.breaker import Breaker
from holon_actors.mesh.balancing.endpoint import Endpoint
from holon_actors.mesh.balancing.settings import BalancerSettings

if TYPE_CHECKING:
    from holon_actors.mesh.balancing.pool import Pool


UNKNOWN: Final = -inf  # the rank of an endpoint that has not replied yet
LEAST_S = 1e-9  # Latencies count as at least this long, because zero has no logarithm.


_FIRST_SHARE = 0.1  # the part of its weight with which a new endpoint starts
# A smaller difference in the share of calls without a result may be chance.
_MISSES_TOLERANCE = 0.25
_LATEST_WEIGHT = 0.1  # the weight of the last call in a moving average


@dataclass(slots=True, eq=False, repr=False)
class PeakLatency:
    """The latency of an endpoint, which jumps up at a slow reply and forgets it slowly.

    This is the peak-sensitive moving average of Finagle's balancer. Replies come at uneven times,
    so an old value counts by its age: exp(-age / window).

    All values fade at the same rate, so their order does not depend on the time at which they are
    compared. Nor does that of their ranks: the logarithm of a value, plus the time of its making as
    a share of the window. The balancer compares ranks, and needs no `exp` for it.
    """

    _window_s: float
    _value_s: float = 0.0
    _observed_at: float = -inf

    def observe(self, latency_s: float, now: float) -> float:
        """Record the latency of a call that has ended. Returns the rank: the endpoint with the
        lower one is the faster, whenever they are compared.
        """
        # While nothing is heard the value falls, so that a slow endpoint is retried.
        decay = exp(min(0.0, self._observed_at - now) / self._window_s)
        value_s = self._value_s * decay
        if latency_s < value_s:
            latency_s = value_s + latency_s * (1 - decay)
        self._value_s = max(latency_s, LEAST_S)
        self._observed_at = now
        return log(self._value_s) + now / self._window_s

    def forget(self) -> None:
        """Reset the latency, as the endpoint may have restarted."""
        self._value_s = 0.0


class PoolMember:
    """An endpoint with its load and its breaker."""

    __slots__ = (
        "breaker",
        "calls",
        "ejections",
        "endpoint",
        "failed",
        "in_flight",
        "latency",
        "misses",
        "pace",
        "place",
        "pool",
        "removed",
        "since",
        "slowness",
        "warm_at",
        "weight",
    )

    def __init__(
        self, endpoint: Endpoint, pool: Pool, settings: BalancerSettings, now: float, *, new: bool
    ) -> None:
        self.endpoint = endpoint
        self.pool = pool
        self.removed = False  # A removed member may still have calls in flight.
        self.place = -1  # the position in the pool's list of usable members, or -1
        self.in_flight = 0
        self.slowness = UNKNOWN  # the rank that `latency` has returned last
        # The average logarithm of the latencies. Unlike the peak, it does not grow with the number
        # of calls.
        self.pace = UNKNOWN
        self.misses = 0.0  # the share of recent calls that had no result
        self.weight = endpoint.weight
        self.since = now
        # The share grows until this time. A new endpoint has cold caches, and would otherwise get a
        # burst of calls.
        self.warm_at = now + settings.slow_start if new else now
        self.latency = PeakLatency(settings.latency_window)
        self.breaker = Breaker(settings)
        # `calls` and `failed` count since the last comparison of success rates.
        self.calls = 0
        self.failed = 0
        # How often it was ejected as an outlier. Each healthy interval takes one off.
        self.ejections = 0

    def observe(self, latency_s: float, now: float, *, has_result: bool) -> None:
        """Learn from a call."""
        self.slowness = self.latency.observe(latency_s, now)
        pace = log(max(latency_s, LEAST_S))
        if self.pace == UNKNOWN:
            self.pace = pace
        else:
            self.pace += _LATEST_WEIGHT * (pace - self.pace)
        miss = 0.0 if has_result else 1.0
        self.misses += _LATEST_WEIGHT * (miss - self.misses)

    def forget_latency(self) -> None:
        """Let one call measure again how fast the endpoint is."""
        self.latency.forget()
        self.slowness = self.pace = UNKNOWN

    def share(self, now: float) -> float:
        """Return the weight, which is less for a new endpoint."""
        return self.weight * self.warmth(now)

    def warmth(self, now: float) -> float:
        """Return the part of its weight that the endpoint has reached."""
        if now >= self.warm_at:
            return 1.0
        return max(_FIRST_SHARE, (now - self.since) / (self.warm_at - self.since))

    def may_relieve(self, other: PoolMember) -> bool:
        """True if it may take a call from `other`. An endpoint whose calls finish early, without a
        result, only looks idle and fast.
        """
        return self.misses <= other.misses + _MISSES_TOLERANCE

"""An endpoint as its balancer sees it: load, latency and breaker."""

from __future__ import annotations

from math import log
from typing import TYPE_CHECKING

from holon_actors.mesh.balancing.breaker import Breaker
from holon_actors.mesh.balancing.endpoint import Endpoint
from holon_actors.mesh.balancing.latency import LEAST_S, UNKNOWN, PeakLatency
from holon_actors.mesh.balancing.settings import BalancerSettings

if TYPE_CHECKING:
    from holon_actors.mesh.balancing.pool import Pool

__all__ = ["Member"]

_FIRST_SHARE = 0.1  # of a new endpoint
_MISSES = 0.25  # a smaller difference in the share of calls without a result may be chance
_LAST = 0.1  # the weight of the last call in a moving average


class Member:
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
        self.removed = False  # calls that are under way may still end
        self.place = -1  # in the pool's list of usable members, or -1
        self.in_flight = 0
        self.slowness = UNKNOWN  # what `latency` has returned last
        # The average logarithm of latencies. Unlike their peak, it does not grow with their number.
        self.pace = UNKNOWN
        self.misses = 0.0  # the share of recent calls that had no result
        self.weight = endpoint.weight
        self.since = now
        # Until then its share grows: caches are cold, and it would get a burst.
        self.warm_at = now + settings.slow_start if new else now
        self.latency = PeakLatency(settings.latency_window)
        self.breaker = Breaker(settings)
        # Since the last comparison of success rates.
        self.calls = 0
        self.failed = 0
        self.ejections = 0

    def observe(self, latency_s: float, now: float, *, has_result: bool) -> None:
        """Learn from a call."""
        self.slowness = self.latency.observe(latency_s, now)
        pace = log(max(latency_s, LEAST_S))
        self.pace = pace if self.pace == UNKNOWN else self.pace + _LAST * (pace - self.pace)
        self.misses += _LAST * ((not has_result) - self.misses)

    def forget_latency(self) -> None:
        """Let one call find out anew how fast the endpoint is."""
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

    def may_relieve(self, other: Member) -> bool:
        """True if it may take a call from `other`. An endpoint whose calls finish early, without a
        result, only looks idle and fast.
        """
        return self.misses <= other.misses + _MISSES

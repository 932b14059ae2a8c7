"""An endpoint as its balancer sees it: load, latency and breaker."""

from __future__ import annotations

from typing import TYPE_CHECKING

from holon_actors.mesh.balancing.breaker import Breaker
from holon_actors.mesh.balancing.endpoint import Endpoint
from holon_actors.mesh.balancing.latency import UNKNOWN, PeakLatency
from holon_actors.mesh.balancing.settings import BalancerSettings

if TYPE_CHECKING:
    from holon_actors.mesh.balancing.pool import Pool

__all__ = ["Member"]

_FIRST_SHARE = 0.1  # of a new endpoint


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

    def forget_latency(self) -> None:
        """Let one call find out anew how fast the endpoint is."""
        self.latency.forget()
        self.slowness = UNKNOWN

    def share(self, now: float) -> float:
        """Return the weight, which is less for a new endpoint."""
        if now >= self.warm_at:
            return self.weight
        grown = (now - self.since) / (self.warm_at - self.since)
        return self.weight * max(_FIRST_SHARE, grown)

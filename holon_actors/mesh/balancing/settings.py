"""The limits of a balancer."""

from __future__ import annotations

import math
from dataclasses import dataclass

from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

__all__ = ["BalancerSettings"]


@wire_named("holon_actors.mesh.balancing.settings.BalancerSettings")
@dataclass(frozen=True, kw_only=True)
class BalancerSettings:
    """Limits of one balancer. Times are in seconds. Raises `ConfigError` if one is out of range."""

    failures_max: int = 5  # in a row; then the endpoint rests
    rest: float = 1.0  # the first time; it doubles with each probe that fails
    rest_max: float = 30.0  # longer: fewer calls to dead endpoints, and a later return
    refusal_rest: float = 0.1  # the first time, for an endpoint that is overloaded
    refusal_cost: float = 1.0  # the latency that a refused or failed call counts as, at least
    latency_window: float = 10.0  # longer: a slow answer is remembered longer
    slow_start: float = 10.0  # until an endpoint that is new among others gets its full share
    panic_share: float = 0.5  # with a smaller share of usable endpoints, all of them are used
    load_factor: float = 1.25  # how far above the average a key may load its endpoint
    zone: str = ""  # that of the caller: endpoints in it are preferred
    eject_interval: float = 10.0  # between two comparisons of success rates
    eject_calls_min: int = 100  # in an interval; endpoints with fewer are not compared
    eject_endpoints_min: int = 5  # fewer are not compared
    eject_share_max: float = 0.1  # of all endpoints; one may always go
    eject_time: float = 30.0  # the first time; it grows by as much each time

    def __post_init__(self) -> None:
        for name in _POSITIVE:
            self._check(name, getattr(self, name) > 0, "more than 0")
        for name in ("panic_share", "eject_share_max"):
            self._check(name, 0 <= getattr(self, name) <= 1, "from 0 to 1")
        self._check("load_factor", self.load_factor > 1, "more than 1")
        self._check("rest_max", self.rest_max >= self.rest, f"at least rest={self.rest}")
        self._check("slow_start", self.slow_start >= 0, "at least 0")

    def _check(self, name: str, holds: bool, expected: str) -> None:
        value = getattr(self, name)
        if not holds or math.isnan(value):
            raise ConfigError(f"BalancerSettings({name}={value}): {expected}")


_POSITIVE = (
    *("failures_max", "rest", "refusal_rest", "refusal_cost", "latency_window"),
    *("eject_interval", "eject_calls_min", "eject_endpoints_min", "eject_time"),
)

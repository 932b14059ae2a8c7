"""The limits of a balancer.

An endpoint that fails is *ejected*: it gets no calls for a while. Then a *probe*, a single call,
shows whether it is back. An *outlier* is ejected because far fewer of its calls succeed than those
of the others.
"""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.typed_values.setting_checks import check_fraction, require
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.mesh.balancing.settings.BalancerSettings")
@dataclass(frozen=True, kw_only=True)
class BalancerSettings:
    """Limits of one balancer. Times are in seconds. Raises `ConfigError` if one is out of range."""

    failures_max: int = 5  # failures in a row after which an endpoint is ejected
    rest: float = 1.0  # the length of the first ejection; it doubles with each failed probe
    rest_max: float = 30.0  # the longest ejection; higher: fewer probes, but a later return
    refusal_rest: float = 0.1  # the length of the first ejection of an overloaded endpoint
    refusal_cost: float = 1.0  # the least latency that a refused or failed call counts as
    latency_window: float = 10.0  # how long a slow reply is remembered
    slow_start: float = 10.0  # the time until an added endpoint gets its full share
    panic_share: float = 0.5  # with a smaller share of usable endpoints, all of them are used
    # Calls with a hash key go to that key's endpoint until its load is this many times the average.
    load_factor: float = 1.25
    zone: str = ""  # the caller's zone, whose endpoints are preferred
    eject_interval: float = 10.0  # the time between two comparisons of success rates
    eject_calls_min: int = 100  # endpoints with fewer calls in an interval are not compared
    eject_endpoints_min: int = 5  # with fewer endpoints, success rates are not compared
    eject_share_max: float = 0.1  # the largest share of ejected outliers; one is always allowed
    eject_time: float = 30.0  # the first ejection of an outlier; each further one adds as much

    def __post_init__(self) -> None:
        for name in _POSITIVE:
            self._require(name, getattr(self, name) > 0, "a number above 0")
        for name in ("panic_share", "eject_share_max"):
            check_fraction(f"BalancerSettings({name})", getattr(self, name))
        self._require("load_factor", self.load_factor > 1, "a number above 1")
        self._require("rest_max", self.rest_max >= self.rest, f"at least rest={self.rest}")
        self._require("slow_start", self.slow_start >= 0, "a number of at least 0")

    def _require(self, name: str, is_valid: bool, expected: str) -> None:
        require(f"BalancerSettings({name})", getattr(self, name), is_valid, expected)


_POSITIVE = (
    "failures_max",
    "rest",
    "refusal_rest",
    "refusal_cost",
    "latency_window",
    "eject_interval",
    "eject_calls_min",
    "eject_endpoints_min",
    "eject_time",
)

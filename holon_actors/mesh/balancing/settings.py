"""The limits of a balancer."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.typed_values.setting_checks import check_fraction, require
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.mesh.balancing.settings.BalancerSettings")
@dataclass(frozen=True, kw_only=True)
class BalancerSettings:
    """Limits of one balancer. Times are in seconds. Raises `ConfigError` if one is out of range."""

    failures_max: int = 5  # in a row; then the endpoint is ejected
    rest: float = 1.0  # the first time; it doubles with each probe that fails
    rest_max: float = 30.0  # longer: fewer calls to dead endpoints, and a later return
    refusal_rest: float = 0.1  # the first time, for an endpoint that is overloaded
    refusal_cost: float = 1.0  # the latency that a rejected or failed call counts as, at least
    latency_window: float = 10.0  # longer: a slow reply is remembered longer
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

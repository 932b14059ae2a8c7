"""The limits of a balancer.

An endpoint that fails is *ejected*: it gets no calls for a while. Then a *probe*, a single call,
shows whether it is back. An *outlier* is ejected because far fewer of its calls succeed than those
of the others.
"""

from dataclasses import dataclass

from holon_actors.typed_values.setting_checks import check_fraction, require
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.mesh.balancing.settings.BalancerSettings")
@dataclass(frozen=True, kw_only=True)
class BalancerSettings:
    """When a router avoids a node and when it tries it again, for `Router(settings=...)`. Times are
    in seconds. Raises `ConfigError` if one is out of range.

    - `failures_max`: the failures in a row after which a node gets no calls.
    - `rest`: the wait before the first trial call. It doubles up to `rest_max`.
    - `refusal_rest`: the first wait for a node that is overloaded.
    - `refusal_cost`: the least latency that a refused or failed call counts as.
    - `latency_window`: how long a slow reply is remembered.
    - `slow_start`: the time until a new node gets its full share of calls. It gets its share of
      idempotency keys at once.
    - `panic_share`: if a smaller share of the nodes is usable, all are used.
    - `load_factor`: a node keeps its hash keys until its load is this many times the average.
    - `zone`: the caller's zone, whose nodes are preferred.
    - `eject_interval`: the time between two comparisons of the nodes' success rates. A comparison
      needs `eject_endpoints_min` nodes with `eject_calls_min` calls each.
    - `eject_time`: how long an outlier first gets no calls. `eject_share_max` is the largest share
      of such nodes.

    A slow node loses calls, but no other node gets more than twice its share for that reason.
    Cancelled and rejected calls never make a node look fast, or an outlier. Timeouts at a busy node
    do not count as failures.

    An exception from your flow does not count as a failure of the node, because the input may be at
    fault. But if one node returns far more exceptions than the others, the router *ejects* it: the
    node gets no calls for 30 seconds. The time grows if it happens again.

    The router compares the nodes every ten seconds. For that it needs five nodes that each had a
    hundred calls in that time. It ejects at most a tenth of the nodes, or one node if there are
    fewer than ten.
    """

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

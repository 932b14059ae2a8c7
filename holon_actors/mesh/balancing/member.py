"""An endpoint as its balancer sees it: load, latency and breaker."""

from __future__ import annotations

from dataclasses import dataclass
from math import exp, inf, log
from typing import TYPE_CHECKING, Final, Literal

from holon_actors.mesh.balancing.endpoint import Endpoint, HealthOutcome
from holon_actors.mesh.balancing.settings import BalancerSettings
from holon_actors.util.backoff import backoff_s
from holon_actors.util.random_source import UniformSource

if TYPE_CHECKING:
    from holon_actors.mesh.balancing.pool import Pool


UNKNOWN: Final = -inf  # the rank of an endpoint that has not replied yet
LEAST_S = 1e-9  # has a logarithm

BreakerState = Literal["closed", "open", "due", "probing"]

_WAITS = 10  # the rest after a cancelled probe, in multiples of the time that the probe took
_SHORTEST = 0.8  # of an ejection, as a share of its usual length; the longest is as much above it

_FIRST_SHARE = 0.1  # of a new endpoint
_MISSES = 0.25  # a smaller difference in the share of calls without a result may be chance
_LAST = 0.1  # the weight of the last call in a moving average


# The latency of an endpoint: jumps to a slow reply at once, and forgets it slowly.
#
# This is the peak-sensitive moving average of Finagle's balancer. Replies come at uneven times, so
# an old value counts by its age: exp(-age / window).
#
# All values fade at the same rate, so their order does not depend on the time at which they are
# compared. Nor does that of their ranks: the logarithm of a value, plus the time of its making as a
# share of the window. The balancer compares ranks, and needs no `exp` for it.


@dataclass(slots=True, eq=False, repr=False)
class PeakLatency:
    """Learns what one more call would take."""

    _window_s: float
    _value_s: float = 0.0
    _at: float = -inf

    def observe(self, latency_s: float, now: float) -> float:
        """Record the latency of a call that has ended. Returns the rank: the endpoint with the
        lower one is the faster, whenever they are compared.
        """
        # While nothing is heard the value falls, so that a slow endpoint is retried.
        kept = exp(min(0.0, self._at - now) / self._window_s)
        value_s = self._value_s * kept
        if latency_s < value_s:
            latency_s = value_s + latency_s * (1 - kept)
        self._value_s = max(latency_s, LEAST_S)
        self._at = now
        return log(self._value_s) + now / self._window_s

    def forget(self) -> None:
        """Reset the latency, as the endpoint may have restarted."""
        self._value_s = 0.0


# Decides when an endpoint is ejected, and when one call may find out whether it is back.
#
#     state       next      when
#     closed      open      it failed `failures_max` times in a row, was unreachable or overloaded
#     open        due       its ejection is over
#     due         probing   a call was sent to it: the only one
#     probing     closed    that call succeeded
#     probing     open      it failed; the next ejection is twice as long
#     probing     open      its caller cancelled it; the ejection grows with the time it had waited
#     probing     due       it was not sent; or it was a health check, which the endpoint passed
#     open, due   closed    a call succeeded that was sent there anyway, as too few were usable
#
# An overloaded endpoint is ejected for a shorter time than a broken one. Outcomes of calls that
# were sent before the ejection change nothing.


@dataclass(slots=True, eq=False, repr=False)
class Breaker:
    """The breaker of one endpoint.

    Invariant: at most one probe is in flight.
    """

    _settings: BalancerSettings
    _ejections: int = 0  # in a row, without a success in between
    failures: int = 0  # in a row
    state: BreakerState = "closed"
    reason: str = ""  # why it is ejected
    since: float = 0.0  # when the ejection started
    until: float = 0.0  # when it ends
    is_alive: bool = False  # it has passed a health check since

    def wake(self) -> None:
        """The ejection is over."""
        assert self.state == "open"
        self.state = "due"

    def start_probe(self) -> None:
        """The next call goes to the endpoint, and no other until it has ended."""
        assert self.state == "due"
        self.state = "probing"

    def close(self) -> None:
        """Let all calls go to the endpoint."""
        self.failures = self._ejections = 0
        self.state = "closed"

    def on_outcome(
        self,
        outcome: HealthOutcome,
        sent_at: float,
        is_probe: bool,
        now: float,
        rng: UniformSource,
        *,
        pause_s: float = 0.0,
    ) -> None:
        """Record how a call ended. An overloaded endpoint may ask for a pause."""
        if self.state != "closed" and not is_probe and sent_at <= self.since:
            return
        if outcome is HealthOutcome.IGNORED:
            if is_probe and self.state == "probing":
                self.state = "due"
        elif outcome in (HealthOutcome.CANCELLED, HealthOutcome.REJECTED) and not is_probe:
            return
        elif outcome is HealthOutcome.CANCELLED:
            if self.state == "probing":  # were it due at once, a hung endpoint would get every call
                seconds = max(_WAITS * (now - sent_at), self._settings.refusal_rest)
                self.eject(min(seconds, self._settings.rest_max), self.reason, now, rng)
        elif outcome in (HealthOutcome.SUCCEEDED, HealthOutcome.ERRED, HealthOutcome.REJECTED):
            self.close()
        elif self.state == "closed" or is_probe:
            if outcome is HealthOutcome.REFUSED:
                # At least as long as it asks for. Repeated short ejections still grow, or a caller
                # with few calls would send it every second one.
                seconds = max(pause_s / _SHORTEST, self._grown(self._settings.refusal_rest))
                self.eject(min(seconds, self._settings.rest_max), "overloaded", now, rng)
            else:
                self._on_failure(outcome, is_probe, now, rng)

    def _on_failure(
        self, outcome: HealthOutcome, is_probe: bool, now: float, rng: UniformSource
    ) -> None:
        settings = self._settings
        self.failures += 1
        if (
            is_probe
            or outcome is HealthOutcome.UNREACHABLE
            or self.failures >= settings.failures_max
        ):
            self.eject(self._grown(settings.rest), outcome.value, now, rng)

    def _grown(self, first_s: float) -> float:
        """Return the length of the next ejection: twice as long each time, up to the limit."""
        self._ejections += 1
        return backoff_s(self._ejections, first_s, max(first_s, self._settings.rest_max))

    def eject(self, seconds: float, reason: str, now: float, rng: UniformSource) -> None:
        """Eject the endpoint. The time varies by a fifth, so callers do not return together."""
        self.state = "open"
        self.is_alive = False
        self.reason = reason
        self.since = now
        self.until = now + seconds * (_SHORTEST + 2 * (1 - _SHORTEST) * rng.random())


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
        self.removed = False  # calls that are in flight may still end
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
        return self.misses <= other.misses + _MISSES

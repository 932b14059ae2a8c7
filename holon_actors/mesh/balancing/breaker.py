"""The circuit breaker of an endpoint: decides when it is ejected, and when it may be probed.

An *ejected* endpoint gets no calls. A *probe* is the one call that finds out whether it is back.

    state       next      when
    closed      open      it failed `failures_max` times in a row, was unreachable or overloaded
    open        due       its ejection is over
    due         probing   a call was sent to it: the only one
    probing     closed    that call succeeded, or it is a stream that has delivered an item
    probing     open      it failed; the next ejection is twice as long
    probing     open      its caller cancelled it; the ejection grows with the time it had waited
    probing     due       it was not sent; or it was a health check, which the endpoint passed
    open, due   closed    a call succeeded that was sent there anyway, as too few were usable

An overloaded endpoint is ejected for a shorter time than a broken one. Outcomes of calls that were
sent before the ejection change nothing.
"""

from dataclasses import dataclass
from typing import Literal

from holon_actors.mesh.balancing.endpoint import HealthOutcome
from holon_actors.mesh.balancing.settings import BalancerSettings
from holon_actors.util.backoff import backoff_s
from holon_actors.util.random_source import UniformSource

BreakerState = Literal["closed", "open", "due", "probing"]
# After a cancelled probe, an endpoint is ejected for this many times as long as the probe took.
_WAITS = 10
# The shortest ejection, as a share of its usual length. The longest is 2 minus this share.
_SHORTEST = 0.8


@dataclass(slots=True, eq=False, repr=False)
class Breaker:
    """The breaker of one endpoint.

    Invariant: at most one probe is in flight.
    """

    _settings: BalancerSettings
    ejections: int = 0  # the ejections since the last success
    failures: int = 0  # the failed calls in a row
    state: BreakerState = "closed"
    reason: str = ""  # why the endpoint is ejected
    since: float = 0.0  # when the ejection started
    until: float = 0.0  # when the ejection ends
    is_alive: bool = False  # the endpoint has passed a health check during this ejection

    def wake(self) -> None:
        """End the ejection, so that the endpoint is due for a probe."""
        assert self.state == "open"
        self.state = "due"

    def start_probe(self) -> None:
        """The next call goes to the endpoint, and no other until it has ended."""
        assert self.state == "due"
        self.state = "probing"

    def close_on_trial(self) -> None:
        """Let all calls go to the endpoint, but keep its counts: one more failure may eject it."""
        assert self.state == "probing"
        self.state = "closed"

    def close(self) -> None:
        """Let all calls go to the endpoint."""
        self.failures = self.ejections = 0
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
            # If a hung endpoint were due again at once, it would get every call.
            if self.state == "probing":
                seconds = max(_WAITS * (now - sent_at), self._settings.refusal_rest)
                self.eject(min(seconds, self._settings.rest_max), self.reason, now, rng)
        elif outcome in (HealthOutcome.SUCCEEDED, HealthOutcome.ERRED, HealthOutcome.REJECTED):
            self.close()
        elif self.state == "closed" or is_probe:
            if outcome is HealthOutcome.REFUSED:
                # The ejection lasts at least as long as the endpoint has asked for. Repeated short
                # ejections still grow, or a caller that makes few calls would send half of them
                # to this endpoint.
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
        self.ejections += 1
        return backoff_s(self.ejections, first_s, max(first_s, self._settings.rest_max))

    def eject(self, seconds: float, reason: str, now: float, rng: UniformSource) -> None:
        """Eject the endpoint. The time varies by a fifth, so callers do not return together."""
        self.state = "open"
        self.is_alive = False
        self.reason = reason
        self.since = now
        self.until = now + seconds * (_SHORTEST + 2 * (1 - _SHORTEST) * rng.random())

"""Decides when an endpoint rests, and when one call may find out whether it is back.

    state       next      when
    closed      open      it failed `failures_max` times in a row, was unreachable, or refused
    open        due       its rest is over
    due         probing   a call was sent to it: the only one
    probing     closed    that call succeeded
    probing     open      it failed; the next rest is twice as long
    probing     open      its caller cancelled it; the longer it had waited, the longer the rest
    probing     due       it was not sent; or it was a health check, which the endpoint passed
    open, due   closed    a call succeeded that was sent there all the same, as too few were usable

An overloaded endpoint rests for a shorter time than a broken one. What calls say that were sent
before the rest began changes nothing.
"""

from __future__ import annotations

from typing import Literal

from holon_actors.mesh.balancing.endpoint import Outcome
from holon_actors.mesh.balancing.settings import BalancerSettings
from holon_actors.util.backoff import backoff_s
from holon_actors.util.random_source import UniformSource

__all__ = ["Breaker", "BreakerState"]

BreakerState = Literal["closed", "open", "due", "probing"]

_WAITS = 10  # the rest after a cancelled probe, in multiples of the time that the probe took
_SHORTEST = 0.8  # of a rest, as a share of its usual length; the longest is as much above it


class Breaker:
    """The breaker of one endpoint.

    Invariant: at most one probe is under way.
    """

    __slots__ = (
        "_rests",
        "_settings",
        "failures",
        "is_alive",
        "reason",
        "since",
        "state",
        "until",
    )

    def __init__(self, settings: BalancerSettings) -> None:
        self._settings = settings
        self._rests = 0  # in a row, without a success in between
        self.failures = 0  # in a row
        self.state: BreakerState = "closed"
        self.reason = ""  # why it rests
        self.since = 0.0  # when the rest began
        self.until = 0.0  # when it ends
        self.is_alive = False  # it has said so since

    def wake(self) -> None:
        """The rest is over."""
        assert self.state == "open"
        self.state = "due"

    def begin_probe(self) -> None:
        """The next call goes to the endpoint, and no other until it has ended."""
        assert self.state == "due"
        self.state = "probing"

    def close(self) -> None:
        """Let all calls go to the endpoint."""
        self.failures = self._rests = 0
        self.state = "closed"

    def on_outcome(
        self,
        outcome: Outcome,
        sent_at: float,
        is_probe: bool,
        now: float,
        rng: UniformSource,
        *,
        pause_s: float = 0.0,
    ) -> None:
        """Take in how a call ended. An overloaded endpoint may ask for a pause."""
        if self.state != "closed" and not is_probe and sent_at <= self.since:
            return
        if outcome is Outcome.IGNORED:
            if is_probe and self.state == "probing":
                self.state = "due"
        elif outcome in (Outcome.CANCELLED, Outcome.REJECTED) and not is_probe:
            return
        elif outcome is Outcome.CANCELLED:
            if self.state == "probing":  # were it due at once, a hung endpoint would get every call
                seconds = max(_WAITS * (now - sent_at), self._settings.refusal_rest)
                self.rest(min(seconds, self._settings.rest_max), self.reason, now, rng)
        elif outcome in (Outcome.SUCCEEDED, Outcome.ERRED, Outcome.REJECTED):
            self.close()
        elif self.state == "closed" or is_probe:
            if outcome is Outcome.REFUSED:
                # For as long as it asks for at least. Who asks for a moment each time rests longer
                # all the same: a caller with few calls would send it every second one.
                seconds = max(pause_s / _SHORTEST, self._grown(self._settings.refusal_rest))
                self.rest(min(seconds, self._settings.rest_max), "overloaded", now, rng)
            else:
                self._on_failure(outcome, is_probe, now, rng)

    def _on_failure(self, outcome: Outcome, is_probe: bool, now: float, rng: UniformSource) -> None:
        settings = self._settings
        self.failures += 1
        if is_probe or outcome is Outcome.UNREACHABLE or self.failures >= settings.failures_max:
            self.rest(self._grown(settings.rest), outcome.value, now, rng)

    def _grown(self, first_s: float) -> float:
        """Return the length of the next rest: twice as long each time, up to the limit."""
        self._rests += 1
        return backoff_s(self._rests, first_s, max(first_s, self._settings.rest_max))

    def rest(self, seconds: float, reason: str, now: float, rng: UniformSource) -> None:
        """Begin a rest. Its length varies by a fifth, so that callers do not return together."""
        self.state = "open"
        self.is_alive = False
        self.reason = reason
        self.since = now
        self.until = now + seconds * (_SHORTEST + 2 * (1 - _SHORTEST) * rng.random())

"""Limits how often work may start, with a token bucket. Takes the time as an argument.

The bucket holds up to `burst` tokens and gains `max_requests` tokens per `interval`. Work that
finds no token waits. It is never rejected; only a full queue rejects work.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import cast

from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.typed_values.setting_checks import check_integer
from holon_actors.util.wire_names import wire_named

# After the time that `wait_s` returned, rounding may leave slightly less than one token.
_ALMOST_ONE = 1 - 1e-4


@wire_named("holon_actors.runtime.limits.RateLimit")
@dataclass(frozen=True)
class RateLimit:
    """Limits how often an engine starts flows, as `Engine(rate_limit=...)`. It allows
    `max_requests` starts per `interval` on average, and at most `burst` starts at once.

    `burst` defaults to `max_requests`. Raises `ConfigError` if a value is out of range.
    """

    max_requests: int
    interval: Duration = 1.0
    burst: int | None = None

    def __post_init__(self) -> None:
        check_integer("RateLimit(max_requests)", self.max_requests, 1)
        object.__setattr__(self, "interval", seconds_of("RateLimit(interval)", self.interval))
        if self.burst is not None:
            check_integer("RateLimit(burst)", self.burst, 1)

    @property
    def capacity(self) -> int:
        """The number of tokens that the bucket holds."""
        return self.burst if self.burst is not None else self.max_requests


class TokenBucket:
    """The state of one `RateLimit`.

    Invariant: 0 <= tokens <= capacity.
    """

    __slots__ = ("_capacity", "_per_s", "_refilled_at", "_tokens")

    def __init__(self, limit: RateLimit, now: float) -> None:
        self._capacity = float(limit.capacity)
        self._per_s = limit.max_requests / cast("float", limit.interval)
        self._tokens = self._capacity
        self._refilled_at = now

    def wait_s(self, now: float) -> float:
        """Return the seconds until the next token; 0.0 if there is one."""
        self._refill(now)
        return 0.0 if self._tokens > _ALMOST_ONE else (1 - self._tokens) / self._per_s

    def take(self, now: float) -> bool:
        """Take a token. Returns False if there is none."""
        self._refill(now)
        if self._tokens <= _ALMOST_ONE:
            return False
        self._tokens = max(self._tokens - 1, 0.0)
        return True

    def give_back(self) -> None:
        """Return a token that was taken for work that did not start."""
        self._tokens = min(self._tokens + 1, self._capacity)

    def _refill(self, now: float) -> None:
        gained = max(now - self._refilled_at, 0.0) * self._per_s
        self._tokens = min(self._tokens + gained, self._capacity)
        self._refilled_at = max(now, self._refilled_at)

"""Strategies: functions that choose a usable endpoint of a pool for the next call.

In-flight calls are those of this caller. What others report of their load is old when it arrives,
and sends everybody to the same endpoint.
"""

from __future__ import annotations

from collections.abc import Callable
from math import exp, log, sqrt
from typing import Final, Literal

from holon_actors.errors import ConfigError
from holon_actors.mesh.balancing.member import UNKNOWN, Member
from holon_actors.mesh.balancing.pool import Pool
from holon_actors.util.random_source import UniformSource

__all__ = ["STRATEGIES", "Choose", "StrategyName", "check_strategy"]

StrategyName = Literal["round-robin", "random", "least-loaded", "peak-ewma", "consistent-hash"]
Choose = Callable[[Pool, float, UniformSource], Member]

_WAITED_FOR = 1e100  # more than any logarithm
_SLOWER = 2.0  # a smaller factor between two latencies may be chance
_KEPT_MIN = 0.1  # of its calls, by a slow endpoint: they show when it has recovered


def _round_robin() -> Choose:
    turn = -1

    def choose(pool: Pool, now: float, rng: UniformSource) -> Member:
        nonlocal turn
        if not pool.is_even(now):
            return pool.draw(now, rng)
        turn += 1
        return pool.usable[turn % len(pool.usable)]

    return choose


def _least_loaded(pool: Pool, now: float, rng: UniformSource) -> Member:
    if not pool.is_even(now):
        return _weighted(pool, now, rng)
    first, second = pool.draw_two(rng)
    if not second.may_relieve(first):
        return first
    if second.in_flight != first.in_flight:
        return second if second.in_flight < first.in_flight else first
    # A caller with few calls at a time sees nothing but ties: who was slow lately loses them.
    return second if second.slowness < first.slowness else first


def _peak_ewma(pool: Pool, now: float, rng: UniformSource) -> Member:
    if not pool.is_even(now):
        return _weighted(pool, now, rng)
    first, second = pool.draw_two(rng)
    if not second.may_relieve(first):
        return first
    return second if _cost(second) < _cost(first) else first


def _weighted(pool: Pool, now: float, rng: UniformSource) -> Member:
    """Draw a member by its share. It loses the call to a second one only if it is clearly more
    loaded or slower. The draws are independent, so no member gets more than twice its share.
    """
    first, second = pool.draw(now, rng), pool.draw(now, rng)
    share = first.share(now)
    if not second.may_relieve(first) or not share:
        return first
    part = share / (share + second.share(now))
    expected = part * (first.in_flight + second.in_flight)
    if first.in_flight > expected + 1 + sqrt(expected * (1 - part)):
        return second
    if UNKNOWN in (first.pace, second.pace):
        return first
    kept = max(_KEPT_MIN, _SLOWER * exp(second.pace - first.pace))
    return first if rng.random() < kept else second


def _cost(member: Member) -> float:
    """Return the logarithm of what one more call would take behind those under way."""
    in_flight = member.in_flight
    if member.slowness == UNKNOWN:
        # One call may find out. Others wait for its answer.
        return _WAITED_FOR * in_flight if in_flight else UNKNOWN
    return member.slowness + log(in_flight + 1)


# One function for all balancers, but for the strategy that keeps count.
STRATEGIES: Final[dict[StrategyName, Callable[[], Choose]]] = {
    "round-robin": _round_robin,
    "random": lambda: Pool.draw,
    "least-loaded": lambda: _least_loaded,
    "peak-ewma": lambda: _peak_ewma,
    "consistent-hash": lambda: Pool.draw,  # for calls without a key
}


def check_strategy(name: str) -> None:
    """Raise `ConfigError` if there is no such strategy."""
    if name not in STRATEGIES:
        raise ConfigError(f"strategy={name!r}: must be one of {', '.join(STRATEGIES)}")

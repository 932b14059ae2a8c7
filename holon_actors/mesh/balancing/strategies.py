"""Strategies: functions that choose a usable endpoint of a pool for the next call.

In-flight calls are those of this caller. What others report of their load is old when it arrives,
and sends everybody to the same endpoint.
"""

from __future__ import annotations

from collections.abc import Callable
from math import log
from typing import Final, Literal

from holon_actors.errors import ConfigError
from holon_actors.mesh.balancing.latency import UNKNOWN
from holon_actors.mesh.balancing.member import Member
from holon_actors.mesh.balancing.pool import Pool
from holon_actors.util.random_source import UniformSource

__all__ = ["STRATEGIES", "Choose", "StrategyName", "check_strategy"]

StrategyName = Literal["round-robin", "random", "least-loaded", "peak-ewma", "consistent-hash"]
Choose = Callable[[Pool, float, UniformSource], Member]

_WAITED_FOR = 1e100  # more than any logarithm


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
    first, second = pool.draw_two(now, rng)
    if second.in_flight != first.in_flight:
        return second if second.in_flight < first.in_flight else first
    # A caller with few calls at a time sees nothing but ties: who was slow lately loses them.
    return second if second.slowness < first.slowness else first


def _peak_ewma(pool: Pool, now: float, rng: UniformSource) -> Member:
    first, second = pool.draw_two(now, rng)
    return second if _cost(second) < _cost(first) else first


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

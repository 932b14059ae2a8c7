"""Finds endpoints that answer, but fail far more often than the others.

An endpoint is an outlier if its success rate is below the mean by 1.9 standard deviations, which is
the rule of Envoy and gRPC, and by more than chance explains: flows may raise errors of their own
everywhere, and one endpoint of ten always has the most. Only endpoints with enough calls are
compared, and only if there are enough of them. At most a tenth of all endpoints is out at a time,
rounded down; one may always go.
"""

from __future__ import annotations

from collections.abc import Collection
from math import sqrt

from holon_actors.mesh.balancing.member import Member
from holon_actors.mesh.balancing.settings import BalancerSettings

__all__ = ["find_outliers"]

_DEVIATIONS = 1.9
_CHANCE = 4.0  # standard errors: one healthy endpoint in thirty thousand is that far off


def find_outliers(members: Collection[Member], settings: BalancerSettings) -> list[Member]:
    """Return the members to leave out, the worst first, and begin a new interval."""
    rates = {
        member: 1 - member.failed / member.calls
        for member in members
        if member.calls >= settings.eject_calls_min
    }
    worst = _worst(rates) if len(rates) >= settings.eject_endpoints_min else []
    for member in members:
        member.calls = member.failed = 0
    out = sum(member.breaker.reason == "outlier" and member.place < 0 for member in members)
    room = max(1, int(len(members) * settings.eject_share_max)) - out
    return worst[: max(0, room)]


def _worst(rates: dict[Member, float]) -> list[Member]:
    """Return the members whose success rate is far below that of the others."""
    mean = sum(rates.values()) / len(rates)
    deviation = sqrt(sum((rate - mean) ** 2 for rate in rates.values()) / len(rates))

    def is_outlier(member: Member) -> bool:
        by_chance = sqrt(max(0.0, mean * (1 - mean)) / member.calls)
        return mean - rates[member] > max(_DEVIATIONS * deviation, _CHANCE * by_chance)

    return sorted(filter(is_outlier, rates), key=rates.__getitem__)

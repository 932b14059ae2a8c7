"""Decides which engines get what is free of a limit that they share. No I/O, and no clock."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from holon_actors.flows.durations import Rate

DEMAND_S = 2.0  # after which a demand expires, as that of a dead engine


class Demand(NamedTuple):
    """The steps of one priority that wait on one engine. Times are those of the store."""

    engine: str
    priority: int
    steps: int
    starved_since: float | None  # None unless the engine has got nothing for a while
    until: float

    @property
    def rank(self) -> tuple[int, float]:
        """The lowest rank is served first."""
        return -self.priority, math.inf if self.starved_since is None else self.starved_since


def share_of(engine: str, free: int, demands: Sequence[Demand], held: Mapping[str, int]) -> int:
    """Return how many of the free slots an engine may take. It leaves the others.

    Each slot goes to the highest priority, then to the engine that has starved longest, and then to
    the one that holds the fewest. `engine` wins a tie, as another one would need a poll to notice.
    """
    if all(each.engine == engine for each in demands):
        return min(free, sum(each.steps for each in demands))
    left = {each: each.steps for each in demands}
    given: Counter[str] = Counter()

    def order(demand: Demand) -> tuple[int, float, int, bool]:
        name = demand.engine
        priority, since = demand.rank
        slots = held.get(name, 0) + given[name]
        return priority, math.inf if given[name] else since, slots, name != engine

    for _ in range(min(free, sum(left.values()))):
        demand = min((each for each, steps in left.items() if steps), key=order)
        left[demand] -= 1
        given[demand.engine] += 1
    return given[engine]


def is_first(engine: str, demands: Sequence[Demand]) -> bool:
    """Return whether an engine has a demand, and no other one has a better rank."""
    best = min((each.rank for each in demands), default=None)
    return any(each.engine == engine and each.rank == best for each in demands)


def priority_left_to_others(engine: str, waiters: int, demands: Sequence[Demand]) -> float:
    """Return up to which priority an engine leaves jobs in the store to those that already wait for
    their limit, as each one that waits polls. So many `waiters` can use all of the limit. If there
    are more, those with the last names stop.
    """
    tops = {each.engine: each.priority for each in sorted(demands, key=lambda d: d.priority)}
    others = sorted(top for name, top in tops.items() if engine not in tops or name < engine)
    return others[-waiters] if len(others) >= waiters else -math.inf


def is_outdated(stored: Sequence[Demand], current: Sequence[Demand], now: float) -> bool:
    """Return whether an engine has to write its demands again."""
    return len(stored) != len(current) or any(
        old.rank != new.rank
        or not old.steps / 2 < new.steps < old.steps * 2
        or old.until - now < DEMAND_S / 2
        for old, new in zip(stored, current, strict=True)
    )


class Bucket(NamedTuple):
    """The starts that counted against a rate at a time. Their number falls at that rate."""

    used: float
    at: float

    def drained(self, rate: Rate, now: float) -> Bucket:
        """Return the bucket at a later time. It may have been filled under another rate."""
        if self.at - now > max(rate.seconds, 1.0):  # the clock was set back
            return Bucket(0.0, now)
        used = min(self.used, rate.starts) - (now - self.at) / rate.distance_s
        return Bucket(max(used, 0.0), now)

    def free(self, rate: Rate) -> int:
        """Return how many starts are allowed at once."""
        return max(math.floor(rate.starts - self.used), 0)

    def wait_s(self, rate: Rate) -> float:
        """Return the time until a start is allowed."""
        return max(self.used + 1 - rate.starts, 0.0) * rate.distance_s

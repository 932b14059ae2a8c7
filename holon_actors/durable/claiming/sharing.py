"""Decides which engines get what is free of a limit that they share. No I/O, and no clock.

Each engine publishes *demands*: how many steps of each priority wait on it for the limit. All
engines read the same demands and apply the same rules, so each can take its share without asking
the others. An engine is *starved* if it has got nothing for a while, and then goes first within its
priority. `shared_limits` does the reading and writing.

A *slot* is the right to run one step within a `global_concurrency`, and a *start* is that within a
`global_rate`.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from holon_actors.flows.durations import Rate

DEMAND_S = 2.0  # A demand expires after this time, so that a dead engine does not keep its share.


class Demand(NamedTuple):
    """The steps of one priority that wait on one engine. Times are those of the store."""

    engine: str
    priority: int
    steps: int
    starved_since: float | None  # None unless the engine has got nothing for a while
    until: float  # When the demand expires.

    @property
    def rank(self) -> tuple[int, float]:
        """The lowest rank is served first."""
        starved_since = math.inf if self.starved_since is None else self.starved_since
        return -self.priority, starved_since


def share_of(engine: str, free: int, demands: Sequence[Demand], held: Mapping[str, int]) -> int:
    """Return how many of the free slots an engine may take. It leaves the others.

    Each slot goes to the highest priority, then to the engine that has starved longest, and then to
    the one that holds the fewest. `engine` wins a tie, as another one would need a poll to notice.
    """
    if all(demand.engine == engine for demand in demands):
        return min(free, sum(demand.steps for demand in demands))
    unserved_steps = {demand: demand.steps for demand in demands}
    assigned: Counter[str] = Counter()

    def order(demand: Demand) -> tuple[int, float, int, bool]:
        name = demand.engine
        priority, since = demand.rank
        slots = held.get(name, 0) + assigned[name]
        if assigned[name]:  # An engine that has just got a slot is no longer starved.
            since = math.inf
        return priority, since, slots, name != engine

    for _ in range(min(free, sum(unserved_steps.values()))):
        demand = min((demand for demand, steps in unserved_steps.items() if steps), key=order)
        unserved_steps[demand] -= 1
        assigned[demand.engine] += 1
    return assigned[engine]


def is_first(engine: str, demands: Sequence[Demand]) -> bool:
    """Return whether an engine has a demand, and no other one has a better rank."""
    best = min((demand.rank for demand in demands), default=None)
    return any(demand.engine == engine and demand.rank == best for demand in demands)


def priority_left_to_others(engine: str, waiters: int, demands: Sequence[Demand]) -> float:
    """Return up to which priority an engine leaves a limit's jobs in the store, for other engines.

    Each engine that waits for a limit polls it, so no more of them should wait than are needed to
    use all of the limit. That number is `waiters`. If more engines wait, those with the last names
    stop.
    """
    by_priority = sorted(demands, key=lambda demand: demand.priority)
    top_priorities = {demand.engine: demand.priority for demand in by_priority}
    is_waiting = engine in top_priorities
    ahead = sorted(top for name, top in top_priorities.items() if not is_waiting or name < engine)
    return ahead[-waiters] if len(ahead) >= waiters else -math.inf


def is_outdated(stored: Sequence[Demand], current: Sequence[Demand], now: float) -> bool:
    """Return whether an engine has to write its demands again."""
    if len(stored) != len(current):
        return True
    for old, new in zip(stored, current, strict=True):
        is_similar = old.rank == new.rank and old.steps / 2 < new.steps < old.steps * 2
        expires_soon = old.until - now < DEMAND_S / 2
        if expires_soon or not is_similar:
            return True
    return False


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

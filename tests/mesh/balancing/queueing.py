"""Clients with a balancer each, in front of servers that work off one call after another.

Calls come at random, and take a random time with a mean of 10 ms. All times are virtual.
"""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import dataclass, field
from heapq import heappop, heappush
from itertools import count

from holon_actors.mesh.balancing import Balancer, Endpoint, HealthOutcome, Pick, StrategyName

__all__ = ["Run", "simulate"]

SERVICE_S = 0.01
REFUSAL_S = 0.0005


@dataclass
class Run:
    """What came out of one simulation."""

    latencies_s: list[float] = field(default_factory=list)
    calls: Counter[str] = field(default_factory=Counter)  # by server

    def percentile_s(self, percent: float) -> float:
        return sorted(self.latencies_s)[int(len(self.latencies_s) * percent / 100)]

    def share(self, server: str) -> float:
        return self.calls[server] / self.calls.total()


def simulate(
    strategy: StrategyName,
    *,
    calls: int,
    load: float,
    servers: int = 10,
    clients: int = 50,
    slow: dict[str, float] | None = None,
    refusing: str = "",
    seed: int = 1,
) -> Run:
    """Run some calls. `load` is the share of all servers' time that is asked for. A server in
    `slow` takes so many times as long; `refusing` says at once that it is overloaded.
    """
    rng = random.Random(seed)
    names = [f"server-{number}" for number in range(servers)]
    balancers = [Balancer(strategy, rng=random.Random(seed + 1 + n)) for n in range(clients)]
    for balancer in balancers:
        balancer.update([Endpoint(name, f"sim://{name}") for name in names], [], 0.0)
    free_at = dict.fromkeys(names, 0.0)
    ends: list[tuple[float, int, Balancer, Pick, HealthOutcome]] = []
    numbers, run, now = count(), Run(), 0.0
    for _ in range(calls):
        now += rng.expovariate(servers * load / SERVICE_S)
        while ends and ends[0][0] <= now:
            ended_at, _, balancer, pick, outcome = heappop(ends)
            balancer.report(pick, outcome, ended_at)
        balancer = rng.choice(balancers)
        chosen = balancer.pick(now)
        assert chosen is not None
        name = chosen.endpoint.instance
        run.calls[name] += 1
        if name == refusing:
            ended_at, outcome = now + REFUSAL_S, HealthOutcome.REFUSED
        else:
            work_s = rng.expovariate(1 / SERVICE_S) * (slow or {}).get(name, 1.0)
            ended_at = free_at[name] = max(now, free_at[name]) + work_s
            outcome = HealthOutcome.SUCCEEDED
            run.latencies_s.append(ended_at - now)
        heappush(ends, (ended_at, next(numbers), balancer, chosen, outcome))
    return run

"""Balancers whose time and randomness the test decides."""

from __future__ import annotations

import random
from collections import Counter
from typing import Any

from holon_actors.mesh.balancing import Balancer, BalancerSettings, Endpoint, HealthOutcome, Pick
from holon_actors.mesh.balancing.pool import StrategyName

__all__ = ["balancer_of", "endpoint", "fail", "instances", "picked", "spread"]


def endpoint(instance: str, **fields: Any) -> Endpoint:
    return Endpoint(instance, f"tcp://{instance}.example:3000", **fields)


def balancer_of(
    *instances: str | Endpoint, strategy: StrategyName = "least-loaded", **settings: Any
) -> Balancer:
    """A balancer that knows some endpoints since time 0."""
    made = Balancer(strategy, BalancerSettings(**settings), rng=random.Random(7))
    made.update([endpoint(e) if isinstance(e, str) else e for e in instances], [], 0.0)
    return made


def picked(balancer: Balancer, now: float, **options: Any) -> Pick:
    pick = balancer.pick(now, **options)
    assert pick is not None
    return pick


def spread(balancer: Balancer, now: float, calls: int = 2_000, **options: Any) -> Counter[str]:
    """Make calls that succeed at once, and count them by instance."""
    counts: Counter[str] = Counter()
    for _ in range(calls):
        pick = picked(balancer, now, **options)
        counts[pick.endpoint.instance] += 1
        balancer.report(pick, HealthOutcome.SUCCEEDED, now)
    return counts


def instances(balancer: Balancer, now: float, **options: Any) -> set[str]:
    """Return the instances that calls go to."""
    return set(spread(balancer, now, 300, **options))


def fail(
    balancer: Balancer,
    instance: str,
    now: float,
    outcome: HealthOutcome = HealthOutcome.UNREACHABLE,
) -> None:
    """Let a call to one instance end badly. All that other instances get succeeds."""
    while True:
        pick = picked(balancer, now)
        if pick.endpoint.instance == instance:
            balancer.report(pick, outcome, now)
            return
        balancer.report(pick, HealthOutcome.SUCCEEDED, now)

"""Properties of the shares of calls, for every strategy, with one caller and with many."""

from __future__ import annotations

import random
from collections import Counter
from heapq import heappop, heappush

import pytest

from holon_actors.mesh.balancing import Balancer, HealthOutcome, Pick, StrategyName
from holon_actors.mesh.balancing.pool import STRATEGIES
from tests.mesh.balancing.kit import balancer_of, endpoint, picked
from tests.support.soak import runs

pytestmark = [
    pytest.mark.parametrize("strategy", STRATEGIES),
    pytest.mark.parametrize("callers", [1, 20]),
]
CALLS = runs(6_000, quick=1_500)


def share_of_first(
    balancer: Balancer,
    strategy: StrategyName,
    callers: int,
    now: float = 0.0,
    ending: tuple[HealthOutcome, float] = (HealthOutcome.SUCCEEDED, 1.0),
) -> float:
    """Return the share of the calls that "n0" gets, in half a second at most if all is well.
    `ending` is the outcome of its calls, and how many times as long as others they take.
    """
    rng = random.Random(callers)
    counts: Counter[str] = Counter()
    in_flight: list[tuple[float, int, Pick, HealthOutcome]] = []
    for number in range(CALLS):
        if len(in_flight) == callers:
            now, _, pick, outcome = heappop(in_flight)
            balancer.report(pick, outcome, now)
        key = str(number) if strategy == "consistent-hash" else None
        pick = picked(balancer, now, hash_key=key)
        counts[pick.endpoint.instance] += 1
        outcome, factor = (
            ending if pick.endpoint.instance == "n0" else (HealthOutcome.SUCCEEDED, 1.0)
        )
        heappush(in_flight, (now + factor * rng.expovariate(2 * CALLS), number, pick, outcome))
    return counts["n0"] / CALLS


@pytest.mark.parametrize("weights", [(5, 95), (0.001, 0.003), (300, 100, 200), (1, 2, 2, 2, 3)])
def test_shares_follow_weights(
    strategy: StrategyName, callers: int, weights: tuple[float, ...]
) -> None:
    endpoints = [endpoint(f"n{number}", weight=each) for number, each in enumerate(weights)]
    share = share_of_first(balancer_of(*endpoints, strategy=strategy), strategy, callers)
    error = 0.25 if strategy == "consistent-hash" else 0.15  # a light endpoint has few points
    assert share == pytest.approx(weights[0] / sum(weights), rel=error, abs=0.025)


@pytest.mark.parametrize("others", ["a", "abc"])
def test_a_new_endpoint_starts_slowly(strategy: StrategyName, callers: int, others: str) -> None:
    for age_s, least, most in ((0.0, 0.05, 0.25), (5.0, 0.4, 0.8)):
        balancer = balancer_of(*others, strategy=strategy)
        balancer.update([endpoint("n0")], [], 1.0)
        share = share_of_first(balancer, strategy, callers, 1.0 + age_s)
        assert least < share * (len(others) + 1) < most


def test_a_new_weight_applies_at_once(strategy: StrategyName, callers: int) -> None:
    balancer = balancer_of("n0", "main", strategy=strategy)
    balancer.update([endpoint("main", weight=9)], [], 60.0)
    assert share_of_first(balancer, strategy, callers, 60.0) == pytest.approx(0.1, abs=0.03)


@pytest.mark.parametrize("others", ["a", "abcd"])
def test_calls_without_a_result_neither_attract_calls_nor_eject(
    strategy: StrategyName, callers: int, others: str
) -> None:
    for ending in (
        (HealthOutcome.CANCELLED, 100),
        (HealthOutcome.CANCELLED, 0.1),
        (HealthOutcome.REJECTED, 0.01),
    ):
        balancer = balancer_of("n0", *others, strategy=strategy, eject_interval=0.2)
        assert share_of_first(balancer, strategy, callers, 0.0, ending) < 1.2 / (len(others) + 1)
        assert {view.breaker for view in balancer.endpoints()} == {"closed"}


def test_cancelled_trial_calls_are_rare(strategy: StrategyName, callers: int) -> None:
    balancer = balancer_of("n0", "a", strategy=strategy)
    balancer.lose("n0", 0.0)
    assert (
        0 < share_of_first(balancer, strategy, callers, 5.0, (HealthOutcome.CANCELLED, 100)) < 0.02
    )

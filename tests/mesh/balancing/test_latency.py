"""What a balancer makes of latencies."""

from __future__ import annotations

from math import exp, log

import pytest

from holon_actors.mesh.balancing import HealthOutcome
from holon_actors.mesh.balancing.member import PeakLatency
from tests.mesh.balancing.kit import balancer_of, picked

WINDOW_S = 10.0


def value_s(rank: float, now: float) -> float:
    """Return the latency that a rank stands for."""
    return exp(rank - now / WINDOW_S)


def test_a_slow_answer_counts_at_once_and_is_forgotten_slowly() -> None:
    latency = PeakLatency(WINDOW_S)
    assert value_s(latency.observe(0.01, 0.0), 0.0) == pytest.approx(0.01)
    slow = latency.observe(1.0, 1.0)
    assert value_s(slow, 1.0) == pytest.approx(1.0)
    assert value_s(slow, 11.0) == pytest.approx(exp(-1))  # while nothing is heard
    later = latency.observe(0.01, 2.0)
    assert value_s(later, 2.0) == pytest.approx(exp(-0.1) + 0.01 * (1 - exp(-0.1)))


def test_many_quick_answers_at_a_time_weigh_no_more_than_one() -> None:
    latency = PeakLatency(WINDOW_S)
    latency.observe(1.0, 0.0)
    for _ in range(1_000):
        rank = latency.observe(0.01, 0.001)
    assert value_s(rank, 0.001) > 0.99


def test_the_endpoint_with_the_least_latency_times_load_gets_the_call() -> None:
    balancer = balancer_of("slow", "fast", strategy="peak-ewma")
    for now in (0.0, 0.1):
        pick = picked(balancer, now)
        took_s = 0.35 if pick.endpoint.instance == "slow" else 0.1
        balancer.report(pick, HealthOutcome.SUCCEEDED, now + took_s)
    under_way = [picked(balancer, 1.0).endpoint.instance for _ in range(40)]
    assert 8 <= under_way.count("slow") <= 10  # of 40 calls, with latencies of 3.5 to 1


def test_a_latency_of_nothing_is_the_shortest() -> None:
    assert PeakLatency(WINDOW_S).observe(0.0, 5.0) < log(1e-6)


@pytest.mark.parametrize(
    "outcome", [HealthOutcome.ERRED, HealthOutcome.FAILED, HealthOutcome.REFUSED]
)
def test_an_endpoint_that_fails_at_once_does_not_look_fast(outcome: HealthOutcome) -> None:
    balancer = balancer_of("good", "bad", strategy="peak-ewma", failures_max=10_000)
    calls = {"good": 0, "bad": 0}
    for number in range(2_000):
        now = number * 0.1
        pick = picked(balancer, now)
        name = pick.endpoint.instance
        calls[name] += 1
        if name == "good":
            balancer.report(pick, HealthOutcome.SUCCEEDED, now + 0.05)
        else:
            balancer.report(pick, outcome, now + 0.0001)
    assert calls["bad"] < 1.1 * calls["good"]

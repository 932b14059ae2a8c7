"""Endpoints that answer, but fail far more often than the others."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from holon_actors.mesh.balancing import Balancer, HealthOutcome
from tests.mesh.balancing.kit import balancer_of, instances, picked

INTERVAL_S = 10.0


class Service:
    """Endpoints that fail by chance, each with a rate of its own."""

    def __init__(self, endpoints: int, rate: Callable[[str], float]) -> None:
        self.names = [f"n{number}" for number in range(endpoints)]
        self.balancer: Balancer = balancer_of(*self.names, strategy="random")
        self._rate = rate
        self._rng = random.Random(5)
        self._now = 0.0

    def run(self, calls: int, outcome: HealthOutcome = HealthOutcome.ERRED) -> set[str]:
        """Make calls for one interval. Returns the endpoints that are left out then."""
        for number in range(calls):
            now = self._now + INTERVAL_S * number / calls
            pick = picked(self.balancer, now)
            bad = self._rng.random() < self._rate(pick.endpoint.instance)
            self.balancer.report(pick, outcome if bad else HealthOutcome.SUCCEEDED, now)
        self._now += INTERVAL_S
        # The next call ends the interval.
        self.balancer.report(picked(self.balancer, self._now), HealthOutcome.SUCCEEDED, self._now)
        return {*self.names} - instances(self.balancer, self._now + 0.01)


@pytest.mark.parametrize(("endpoints", "sick", "most"), [(5, 1, 1), (10, 2, 1), (20, 3, 2)])
def test_at_most_a_tenth_is_left_out_and_one_always_may(
    endpoints: int, sick: int, most: int
) -> None:
    bad = {f"n{number}" for number in range(sick)}
    left_out = Service(endpoints, lambda name: name in bad).run(200 * endpoints)
    assert len(left_out) == most
    assert left_out <= bad


@pytest.mark.parametrize(("endpoints", "calls"), [(4, 4_000), (10, 900)])
def test_few_endpoints_or_calls_are_not_compared(endpoints: int, calls: int) -> None:
    assert Service(endpoints, lambda name: name == "n1").run(calls) == set()


def test_each_ejection_is_longer_until_healthy_intervals_have_passed() -> None:
    sick = {"n1"}
    service = Service(10, lambda name: name in sick)
    breaker = service.balancer._members["n1"].breaker

    def next_rest_s() -> float:
        """Run until the endpoint is left out once more."""
        before = breaker.since
        while breaker.since == before:
            service.run(1_500)
        return breaker.until - breaker.since

    assert 24 <= next_rest_s() <= 36
    assert 48 <= next_rest_s() <= 72
    sick.clear()
    while service.run(1_500):
        pass
    assert [service.run(1_500) for _ in range(2)] == [set()] * 2
    sick.add("n1")
    assert 24 <= next_rest_s() <= 36


@pytest.mark.slow
def test_errors_of_a_flow_count_only_if_one_endpoint_has_far_more_of_them() -> None:
    everywhere = Service(10, lambda _: 0.3)
    assert [everywhere.run(2_000) for _ in range(20)] == [set()] * 20
    assert Service(10, lambda name: 0.9 if name == "n1" else 0.3).run(2_000) == {"n1"}

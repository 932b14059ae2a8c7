"""An estimate of how long most calls take."""

from __future__ import annotations

import random

import pytest

from holon_actors.mesh.service_table import LatencyQuantile


@pytest.mark.parametrize(("share", "expected"), [(0.5, 0.0069), (0.95, 0.030)])
def test_the_estimate_stays_near_the_true_quantile(share: float, expected: float) -> None:
    usual, rng = LatencyQuantile(share), random.Random(1)
    estimates = []
    for _ in range(5_000):
        usual.observe(rng.expovariate(100.0))
        estimates.append(usual.value_s(expected))
    assert sum(estimates) / len(estimates) == pytest.approx(expected, rel=0.1)


def test_few_calls_say_nothing() -> None:
    usual = LatencyQuantile(0.5)
    for _ in range(19):
        usual.observe(1.0)
    assert usual.value_s(7.0) == 7.0
    usual.observe(1.0)
    assert usual.value_s(7.0) == 1.0


@pytest.mark.parametrize("share", [0.5, 0.95])
def test_a_flow_that_was_slow_for_long_is_soon_known_as_fast(share: float) -> None:
    usual = LatencyQuantile(share)
    for _ in range(100_000):
        usual.observe(5.0)
    for _ in range(1_500):
        usual.observe(0.005)
    assert usual.value_s(0.0) < 0.01


def test_calls_that_take_no_time_do_not_end_the_learning() -> None:
    usual = LatencyQuantile(0.5)
    for _ in range(20_000):
        usual.observe(0.0)
    for _ in range(300):
        usual.observe(0.1)
    assert usual.value_s(0.0) > 0.05

"""What a balancer makes of an endpoint's failures and latencies."""

from __future__ import annotations

import random
from math import exp, log

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.mesh.balancing import BalancerSettings, HealthOutcome
from holon_actors.mesh.balancing.breaker import Breaker
from holon_actors.mesh.balancing.member import PeakLatency
from tests.mesh.balancing.kit import balancer_of, picked

FAILED, IGNORED, REFUSED = HealthOutcome.FAILED, HealthOutcome.IGNORED, HealthOutcome.REFUSED
SUCCEEDED, UNREACHABLE = HealthOutcome.SUCCEEDED, HealthOutcome.UNREACHABLE


class Calls:
    """A breaker, and calls that last no time."""

    def __init__(self) -> None:
        self.breaker = Breaker(BalancerSettings())
        self.rng = random.Random(1)
        self.now = 0.0

    def end(
        self, outcome: HealthOutcome, *, sent_at: float | None = None, is_probe: bool = False
    ) -> str:
        self.now += 0.001
        at = self.now if sent_at is None else sent_at
        self.breaker.on_outcome(outcome, at, is_probe, self.now, self.rng)
        return self.breaker.state

    def probe(self, outcome: HealthOutcome) -> str:
        """Wait for the end of the rest, and send the call that finds out."""
        self.now = self.breaker.until
        self.breaker.wake()
        self.breaker.start_probe()
        return self.end(outcome, is_probe=True)

    @property
    def rest_s(self) -> float:
        return self.breaker.until - self.breaker.since


def test_failures_in_a_row_begin_a_rest_of_about_a_second() -> None:
    calls = Calls()
    assert {calls.end(FAILED) for _ in range(4)} == {"closed"}
    assert calls.end(SUCCEEDED) == "closed"
    assert {calls.end(FAILED) for _ in range(4)} == {"closed"}
    assert calls.end(FAILED) == "open"
    assert 0.8 <= calls.rest_s <= 1.2


def test_one_call_that_does_not_get_there_is_enough() -> None:
    assert Calls().end(UNREACHABLE) == "open"


def test_what_the_caller_did_wrong_does_not_count() -> None:
    calls = Calls()
    assert {calls.end(IGNORED) for _ in range(100)} == {"closed"}


def test_an_overloaded_endpoint_has_not_failed_and_rests_for_a_moment_only() -> None:
    calls = Calls()
    assert calls.end(REFUSED) == "open"
    assert calls.rest_s < 0.2
    assert calls.breaker.failures == 0


def test_rests_double_with_each_probe_that_fails_up_to_a_limit() -> None:
    calls = Calls()
    calls.end(UNREACHABLE)
    lengths = []
    for _ in range(12):
        assert calls.probe(FAILED) == "open"
        lengths.append(calls.rest_s)
    for rest_s, expected in zip(lengths, [2, 4, 8, 16, *[30] * 8], strict=True):
        assert 0.8 * expected <= rest_s <= 1.2 * expected


def test_a_probe_that_succeeds_ends_the_rest_and_the_next_begins_short() -> None:
    calls = Calls()
    calls.end(UNREACHABLE)
    calls.probe(FAILED)
    assert calls.probe(SUCCEEDED) == "closed"
    calls.end(UNREACHABLE)
    assert calls.rest_s <= 1.2


def test_a_probe_that_says_nothing_leaves_the_way_open_for_another() -> None:
    calls = Calls()
    calls.end(UNREACHABLE)
    assert calls.probe(IGNORED) == "due"
    calls.breaker.start_probe()
    assert calls.end(SUCCEEDED, is_probe=True) == "closed"


@pytest.mark.parametrize("outcome", [SUCCEEDED, FAILED])
def test_calls_from_before_the_rest_change_nothing(outcome: HealthOutcome) -> None:
    calls = Calls()
    calls.end(UNREACHABLE)
    until = calls.breaker.until
    assert calls.end(outcome, sent_at=0.0) == "open"
    assert calls.breaker.until == until


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from(HealthOutcome), st.booleans()), max_size=40))
def test_whatever_happens_it_comes_back_after_one_good_probe(
    history: list[tuple[HealthOutcome, bool]],
) -> None:
    calls = Calls()
    for outcome, wait in history:
        if calls.breaker.state == "open" and wait:
            calls.probe(outcome)
        elif calls.breaker.state == "due":
            calls.breaker.start_probe()
            calls.end(outcome, is_probe=True)
        else:
            calls.end(outcome)
    if calls.breaker.state == "open":
        calls.probe(SUCCEEDED)
    elif calls.breaker.state == "due":
        calls.breaker.start_probe()
        calls.end(SUCCEEDED, is_probe=True)
    assert calls.breaker.state == "closed"


@pytest.mark.parametrize(("asked_s", "least_s", "most_s"), [(5.0, 4.0, 6.0), (1e9, 24.0, 36.0)])
def test_an_overloaded_endpoint_rests_as_long_as_it_has_asked_for_up_to_a_limit(
    asked_s: float, least_s: float, most_s: float
) -> None:
    calls = Calls()
    calls.breaker.on_outcome(REFUSED, 1.0, False, 1.0, calls.rng, pause_s=asked_s)
    assert least_s <= calls.rest_s <= most_s


# --- latency ---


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

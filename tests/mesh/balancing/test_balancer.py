"""Who gets the calls: among healthy endpoints, sick ones, new ones, near ones and far ones."""

from __future__ import annotations

import pytest

from holon_actors import ConfigError
from holon_actors.mesh.balancing import Balancer, BalancerSettings, HealthOutcome
from tests.mesh.balancing.kit import balancer_of, endpoint, fail, instances, picked, spread

TEN = [f"n{number}" for number in range(10)]


def test_without_endpoints_nobody_is_chosen() -> None:
    balancer = balancer_of()
    assert balancer.pick(0.0) is None
    assert balancer.pick(0.0, hash_key="k") is None
    balancer.update([endpoint("a")], [], 1.0)
    balancer.update([], ["a", "unknown"], 2.0)
    assert balancer.pick(3.0) is None


@pytest.mark.parametrize(
    "strategy", ["round-robin", "random", "least-loaded", "peak-ewma", "consistent-hash"]
)
def test_equal_endpoints_get_equal_shares(strategy: str) -> None:
    counts = spread(balancer_of(*TEN, strategy=strategy), 0.0, 10_000)  # type: ignore[arg-type]
    assert all(850 < counts[name] < 1_150 for name in TEN), counts


def test_the_less_loaded_of_two_different_endpoints_gets_the_call() -> None:
    balancer = balancer_of("a", "b")
    under_way = [picked(balancer, 0.0) for _ in range(100)]
    assert sum(pick.endpoint.instance == "a" for pick in under_way) == 50
    for pick in under_way:
        if pick.endpoint.instance == "a":
            balancer.report(
                pick, HealthOutcome.IGNORED, 1.0
            )  # a cancelled call is under way no more
    assert {picked(balancer, 1.0).endpoint.instance for _ in range(50)} == {"a"}


def test_a_new_endpoint_gets_one_call_until_it_answers() -> None:
    balancer = balancer_of("a", "b", strategy="peak-ewma")
    spread(balancer, 0.0)
    balancer.update([endpoint("new")], [], 1.0)
    under_way = [picked(balancer, 1.0).endpoint.instance for _ in range(30)]
    assert under_way.count("new") == 1


def test_exactly_one_call_finds_out_whether_an_endpoint_is_back() -> None:
    balancer = balancer_of("a", "b", "c")
    fail(balancer, "b", 1.0)
    assert instances(balancer, 1.5) == {"a", "c"}
    probe = picked(balancer, 3.0)
    assert (probe.endpoint.instance, probe.is_probe) == ("b", True)
    assert instances(balancer, 3.0) == {"a", "c"}  # exactly one call finds out
    balancer.report(probe, HealthOutcome.SUCCEEDED, 3.1)
    assert instances(balancer, 3.2) == {"a", "b", "c"}


def test_only_a_call_ends_a_rest_and_no_answer_about_health() -> None:
    balancer = balancer_of("a", "b", "c")
    fail(balancer, "b", 1.0)
    # Calls that must not be lost find nothing out.
    assert instances(balancer, 3.0, may_probe=False) == {"a", "c"}
    question = balancer.pick_check(3.0)
    assert question is not None
    assert question.endpoint.instance == "b"
    assert balancer.pick_check(3.0) is None
    balancer.report_health(question, 3.1, is_alive=True)
    assert balancer.pick_check(3.1) is None
    first = picked(balancer, 3.2, may_probe=False)
    assert (first.endpoint.instance, first.is_probe) == ("b", True)
    assert instances(balancer, 3.2, may_probe=False) == {"a", "c"}
    balancer.report(first, HealthOutcome.SUCCEEDED, 3.3)
    assert instances(balancer, 3.4, may_probe=False) == {"a", "b", "c"}


def test_an_endpoint_that_does_not_say_that_it_is_well_rests_longer() -> None:
    balancer = balancer_of("a", "b", "c")
    fail(balancer, "b", 1.0)
    question = balancer.pick_check(3.0)
    assert question is not None
    balancer.report_health(question, 3.1, is_alive=False)
    assert instances(balancer, 4.5) == {"a", "c"}
    assert picked(balancer, 6.0).is_probe


def test_another_try_goes_to_another_endpoint() -> None:
    balancer = balancer_of(*TEN)
    for _ in range(100):
        assert picked(balancer, 0.0, tried=TEN[1:]).endpoint.instance == "n0"
    assert picked(balancer, 0.0, tried=TEN).endpoint.instance in TEN


def test_an_endpoint_that_rests_takes_no_other_with_it() -> None:
    balancer = balancer_of(*TEN, strategy="random")
    for _ in range(5):
        fail(balancer, "n3", 1.0, HealthOutcome.FAILED)
    states = {view.endpoint.instance: view.breaker for view in balancer.endpoints()}
    assert states == dict.fromkeys(TEN, "closed") | {"n3": "open"}
    assert instances(balancer, 1.1) == {*TEN} - {"n3"}


def test_with_less_than_half_of_them_usable_all_are_used() -> None:
    balancer = balancer_of(*TEN)
    for name in TEN[:5]:
        fail(balancer, name, 1.0)
    assert instances(balancer, 1.1) == {*TEN[5:]}
    fail(balancer, "n5", 1.1)
    picks = [picked(balancer, 1.2) for _ in range(100)]
    assert {pick.endpoint.instance for pick in picks} == {*TEN}


def test_a_single_endpoint_is_used_however_it_fails() -> None:
    balancer = balancer_of("only")
    for _ in range(20):
        fail(balancer, "only", 1.0)
    assert instances(balancer, 1.1) == {"only"}


def test_a_new_endpoint_gets_its_share_bit_by_bit() -> None:
    balancer = balancer_of("a", "b", "c", strategy="random")
    balancer.update([endpoint("new")], [], 100.0)
    shares = [spread(balancer, now, 4_000)["new"] / 4_000 for now in (100.0, 105.0, 110.0)]
    assert shares[0] < 0.06
    assert 0.1 < shares[1] < 0.19
    assert 0.22 < shares[2] < 0.28


def test_the_next_priority_is_used_when_half_of_the_first_is_gone() -> None:
    spare = endpoint("spare", priority=1)
    balancer = balancer_of("a", "b", "c", spare)
    fail(balancer, "a", 1.0)
    assert instances(balancer, 1.1) == {"b", "c"}
    fail(balancer, "b", 1.1)
    assert instances(balancer, 1.2) == {"spare"}


def test_endpoints_in_the_callers_zone_come_first() -> None:
    near, far, anywhere = endpoint("near", zone="x"), endpoint("far", zone="y"), endpoint("any")
    balancer = balancer_of(far, near, anywhere, zone="x")
    assert instances(balancer, 0.0) == {"near", "any"}
    balancer.update([], ["near", "any"], 1.0)
    assert instances(balancer, 1.0) == {"far"}


def test_a_change_of_one_endpoint_leaves_the_others_as_they_are() -> None:
    balancer = balancer_of("a", "b", "c")
    fail(balancer, "b", 1.0)
    pick = picked(balancer, 1.0)
    balancer.update([endpoint("d"), endpoint("b")], [pick.endpoint.instance], 1.1)
    assert "b" not in instances(balancer, 1.2)
    balancer.report(pick, HealthOutcome.UNREACHABLE, 1.2)  # of a removed one: nobody minds


def test_settings_that_make_no_sense_are_refused() -> None:
    with pytest.raises(ConfigError, match=r"BalancerSettings\(panic_share=2\): .*from 0 to 1"):
        BalancerSettings(panic_share=2)
    with pytest.raises(ConfigError, match=r"BalancerSettings\(rest=nan\)"):
        BalancerSettings(rest=float("nan"))
    with pytest.raises(ConfigError, match=r"strategy='fastest': .*round-robin"):
        Balancer("fastest", rng=None)  # type: ignore[arg-type]

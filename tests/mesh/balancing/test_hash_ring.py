"""Keys stay with their endpoints, and none gets far more than the others."""

from __future__ import annotations

import random
from collections import Counter

from holon_actors.mesh.balancing import Balancer, HealthOutcome
from tests.mesh.balancing.kit import balancer_of, endpoint, fail, picked, spread

TEN = [f"n{number}" for number in range(10)]
HOMES = ["n3", "n8", "n2", "n8", "n2", "n9"]  # of the first keys
KEYS = [f"key-{number}" for number in range(2_000)]


def homes(balancer: Balancer, now: float = 0.0) -> dict[str, str]:
    """Return the endpoint of each key, if nothing is under way."""
    found = {}
    for key in KEYS:
        pick = picked(balancer, now, hash_key=key)
        found[key] = pick.endpoint.instance
        balancer.report(pick, HealthOutcome.SUCCEEDED, now)
    return found


def test_all_callers_send_a_key_to_the_same_endpoint() -> None:
    mixed = random.Random(1).sample(TEN, 10)
    assert homes(balancer_of(*TEN)) == homes(balancer_of(*mixed, strategy="consistent-hash"))


def test_a_key_has_the_same_home_in_every_process_and_version() -> None:
    found = homes(balancer_of(*TEN))
    assert [found[key] for key in KEYS[:6]] == HOMES


def test_a_server_with_a_new_address_keeps_its_keys() -> None:
    balancer = balancer_of(*TEN)
    before = homes(balancer)
    balancer.update([type(endpoint("n3"))("n3", "tcp://10.0.0.9:1")], [], 1.0)
    assert homes(balancer, 1.0) == before


def test_only_the_keys_of_a_removed_endpoint_move() -> None:
    balancer = balancer_of(*TEN)
    before = homes(balancer)
    balancer.update([], ["n3"], 1.0)
    after = homes(balancer, 1.0)
    moved = {key for key in KEYS if before[key] != after[key]}
    assert moved == {key for key in KEYS if before[key] == "n3"}
    assert 100 < len(moved) < 300
    balancer.update([endpoint("n3")], [], 1.0)
    assert all(home in (before[key], after[key]) for key, home in homes(balancer, 6.0).items())
    assert homes(balancer, 11.0) == before


def test_keys_stay_in_place_while_most_endpoints_are_down_or_due_for_a_trial() -> None:
    balancer = balancer_of(*TEN)
    before = homes(balancer)
    for name in TEN[2:]:
        balancer.lose(name, 1.0)
    after = homes(balancer, 1.1)
    assert set(after.values()) == {*TEN[:2]}
    assert homes(balancer, 1.2) == after
    assert homes(balancer, 5.0) == before


def test_the_ring_does_not_depend_on_the_order_of_changes() -> None:
    light, heavy = endpoint("a", weight=20), endpoint("b", weight=80)
    balancer = balancer_of(light, endpoint("c", weight=500), slow_start=0)
    homes(balancer)
    balancer.update([heavy], ["c"], 0.0)
    assert homes(balancer) == homes(balancer_of(heavy, light))


def test_keys_of_a_resting_endpoint_go_to_many_others_and_come_back() -> None:
    balancer = balancer_of(*TEN)
    before = homes(balancer)
    fail(balancer, "n3", 1.0)
    after = homes(balancer, 1.1)
    moved = Counter(after[key] for key in KEYS if before[key] == "n3")
    assert len(moved) >= 7
    assert all(after[key] == home for key, home in before.items() if home != "n3")


def test_a_hot_key_does_not_overload_its_endpoint() -> None:
    balancer = balancer_of(*TEN, strategy="consistent-hash", load_factor=1.5)
    loads = Counter(picked(balancer, 0.0, hash_key="hot").endpoint.instance for _ in range(400))
    assert max(loads.values()) <= 1.5 * 400 / 10 + 1


def test_calls_without_a_key_are_spread() -> None:
    counts = spread(balancer_of(*TEN, strategy="consistent-hash"), 0.0)
    assert set(counts) == {*TEN}


def test_a_key_may_be_any_text() -> None:
    balancer = balancer_of(*TEN, endpoint("\udc80"))
    for key in ("", "\0", "\udcff", "ключ" * 1_000):
        assert picked(balancer, 0.0, hash_key=key).endpoint.instance

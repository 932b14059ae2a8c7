"""The order of probes: random rounds in which every member is probed."""

from __future__ import annotations

from random import Random

from hypothesis import given
from hypothesis import strategies as st

from holon_actors.actors.cluster.detector import RoundRobin


@given(st.integers(1, 9), st.integers())
def test_everybody_is_probed_once_per_round(count: int, seed: int) -> None:
    order, rng = RoundRobin(), Random(seed)
    members = [str(i) for i in range(count)]
    for _ in range(3):
        assert sorted(order.next(members, rng) or "" for _ in members) == members


def test_a_new_member_need_not_wait_for_the_end_of_a_long_round() -> None:
    members = [str(number) for number in range(20)]
    probed = []
    for seed in range(20):  # Each member has an order of its own.
        order = RoundRobin()
        rng = Random(seed)
        order.next(members, rng)
        probed += [order.next([*members, "new"], rng) for _ in range(5)]
    assert "new" in probed


def test_rounds_end_although_members_come_and_go() -> None:
    order = RoundRobin()
    rng = Random(1)
    probed = [order.next(["a", "b", "c", f"visitor-{number}"], rng) for number in range(40)]
    assert min(map(probed.count, "abc")) >= 10


def test_who_has_gone_is_not_probed() -> None:
    order, rng = RoundRobin(), Random(1)
    order.next(["a", "b", "c"], rng)
    assert {order.next(["a"], rng) for _ in range(5)} == {"a"}


def test_with_nobody_there_nobody_is_probed() -> None:
    assert RoundRobin().next([], Random(1)) is None

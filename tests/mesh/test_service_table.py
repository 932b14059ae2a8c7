"""What a router makes of the offers of nodes, without any links."""

from __future__ import annotations

import random
from types import FrameType

import pytest

from holon_actors import FlowInputError
from holon_actors.mesh.balancing import Balancer
from holon_actors.mesh.latency_quantile import LatencyQuantile
from holon_actors.mesh.messages import Offer, Offers
from holon_actors.mesh.service_table import KnownNode, ServiceTable
from tests.support.profiling import profiling
from tests.support.soak import runs


def table() -> ServiceTable:
    return ServiceTable(lambda: Balancer(rng=random.Random(1)))


def known(table: ServiceTable, instance: str, *offers: Offer) -> KnownNode:
    """A node that has told what it offers."""
    node = KnownNode(f"tcp://{instance}:1")
    assert table.apply(node, Offers("s", instance, True, offers, complete=True), 0.0) is None
    table.found(node)
    return node


def taking(*names: str, version: str | None = None) -> Offer:
    return Offer("f", version, parameters=[[*names], [*names], [], [], None, None])


def test_a_node_that_comes_back_with_less_has_lost_the_rest() -> None:
    nodes = table()
    node = known(nodes, "a", Offer("f"), Offer("g"))
    assert nodes.service("g", None, 0.0) is not None
    nodes.apply(node, Offers("s", "a", True, (Offer("f"),), complete=True), 1.0)
    assert nodes.service("g", None, 1.0) is None
    assert nodes.flows == ["f"]


def test_a_node_with_the_name_of_another_is_refused_until_that_has_left() -> None:
    nodes = table()
    first = known(nodes, "a", Offer("f"))
    liar = KnownNode("tcp://liar:1")
    offers = Offers("s", "a", True, (Offer("f"),), complete=True)
    refusal = nodes.apply(liar, offers, 1.0)
    assert refusal == "tcp://a:1 has the same instance name 'a'"
    assert nodes.nodes == {"a": first}
    nodes.lost(first, 2.0)
    assert nodes.apply(liar, offers, 3.0) is None
    assert nodes.nodes == {"a": liar}


def test_input_is_refused_only_if_it_fits_no_version() -> None:
    nodes = table()
    known(nodes, "old", taking("x", "y", version="1"))
    known(nodes, "new", taking("x", "z", version="2"))
    service = nodes.service("f", None, 0.0)
    assert service is not None
    assert [*service.best_offers({"x": 1, "y": 2})] == ["old"]
    assert [*service.best_offers({"x": 1, "z": 2})] == ["new"]
    with pytest.raises(FlowInputError, match="'f'"):
        service.check_input({"x": 1, "other": 2})
    first = nodes.service("f", "1", 0.0)
    assert first is not None
    with pytest.raises(FlowInputError, match="'f'"):
        first.check_input({"x": 1, "z": 2})


def test_parameters_of_a_later_version_are_left_to_the_node() -> None:
    nodes = table()
    known(nodes, "a", Offer("f", parameters=["something", "else"]))
    service = nodes.service("f", None, 0.0)
    assert service is not None
    service.check_input({"any": "thing"})
    assert [*service.best_offers({"any": "thing"})] == ["a"]


def test_nodes_that_have_come_and_gone_leave_nothing_behind() -> None:
    nodes = table()
    for number in range(runs(10_000, quick=500)):
        node = known(nodes, f"n{number}", Offer(f"f{number}", "1"), Offer("common"))
        assert nodes.service(f"f{number}", None, 0.0) is not None
        assert nodes.service(f"s/f{number}", "1", 0.0) is not None
        nodes.lost(node, 0.0)
        nodes.drop(node, 0.0)
    left = [value for value in vars(nodes).values() if isinstance(value, dict) and value]
    assert left == []


def _steps_of_a_change(services: int) -> int:
    """Return how many functions are called as one of 20 nodes offers one flow more."""
    nodes = table()
    names = [f"f{number}" for number in range(services)]
    first, *_ = [known(nodes, f"n{number}", *map(Offer, names)) for number in range(20)]
    known(nodes, "other", Offer("more"))
    for name in (*names, "more"):
        assert nodes.service(name, None, 0.0) is not None
    steps = 0

    def count(_: FrameType, event: str, __: object) -> None:
        nonlocal steps
        steps += event == "call"

    with profiling(count):
        nodes.apply(first, Offers("s", "n0", True, (Offer("more"),)), 1.0)
    service = nodes.service("more", None, 1.0)
    assert service is not None
    assert set(service.offers) == {"n0", "other"}
    return steps


def test_a_change_of_one_node_costs_the_same_however_many_services_there_are() -> None:
    assert _steps_of_a_change(1) == _steps_of_a_change(200) > 0


# --- quantile ---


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

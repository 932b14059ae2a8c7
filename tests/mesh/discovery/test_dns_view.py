"""Which nodes count after an answer, and when to ask again."""

from __future__ import annotations

from random import Random

import pytest

from holon_actors import ConfigError
from holon_actors.mesh import DnsSettings, NodeAddress
from holon_actors.mesh.discovery.dns_view import DnsResponse, DnsView, proportional
from tests.mesh.discovery.conformance import nodes

SETTINGS = DnsSettings(ttl_min_s=1.0, ttl_max_s=60.0, doubt_s=10.0)


def view_of(*ports: int) -> DnsView:
    view = DnsView(SETTINGS)
    view.take(DnsResponse(nodes(*ports)), 0.0)
    return view


@pytest.mark.parametrize(("ttl_s", "shortest"), [(0, 1), (1, 1), (5, 5), (60, 60), (86400, 60)])
def test_the_time_to_live_counts_within_limits(ttl_s: float, shortest: float) -> None:
    rng = Random(1)
    pauses = {DnsView(SETTINGS).pause_s(DnsResponse(ttl_s=ttl_s), rng) for _ in range(100)}
    assert len(pauses) == 100
    assert shortest <= min(pauses) < max(pauses) <= 1.1 * shortest


def test_nodes_survive_a_passing_nxdomain() -> None:
    view = view_of(1, 2)
    view.take(DnsResponse(), 5.0)
    view.take(DnsResponse(), 14.0)
    assert view.nodes == nodes(1, 2)
    view.take(DnsResponse(nodes(1, 2)), 14.5)
    view.take(DnsResponse(), 16.0)  # another one: it counts anew
    assert view.nodes == nodes(1, 2)
    view.take(DnsResponse(), 26.0)
    assert view.nodes == ()


def test_most_nodes_are_removed_only_after_some_time() -> None:
    view = view_of(1, 2, 3, 4, 5)
    view.take(DnsResponse(nodes(1, 6)), 1.0)
    assert view.nodes == nodes(1, 2, 3, 4, 5, 6)
    view.take(DnsResponse(nodes(1, 6)), 11.0)
    assert view.nodes == nodes(1, 6)


def test_few_nodes_are_removed_at_once() -> None:
    view = view_of(1, 2, 3, 4)
    view.take(DnsResponse(nodes(1, 2)), 1.0)
    assert view.nodes == nodes(1, 2)


@pytest.mark.parametrize("replicas", [1, 2, 3, 7])
def test_the_number_of_replicas_changes_no_weight(replicas: int) -> None:
    answered = [NodeAddress(f"tcp://h:{n}", weight=100 // replicas) for n in range(replicas)]
    assert {node.weight for node in proportional(answered)} == {1.0}


def test_weights_are_compared_within_their_priority() -> None:
    answered = [
        NodeAddress("tcp://a:1", weight=10),
        NodeAddress("tcp://b:1", weight=5),
        NodeAddress("tcp://c:1", weight=0),
        NodeAddress("tcp://d:1", weight=2, priority=1),
        NodeAddress("tcp://e:1", weight=0, priority=2),
    ]
    assert [node.weight for node in proportional(answered)] == [1.0, 0.5, 0.01, 1.0, 1.0]


@pytest.mark.parametrize(
    "options", [{"ttl_min_s": 0}, {"ttl_max_s": 0.5}, {"timeout_s": 0}, {"doubt_s": -1}]
)
def test_settings_out_of_range_are_refused(options: dict[str, float]) -> None:
    with pytest.raises(ConfigError, match="DnsSettings"):
        DnsSettings(**options)

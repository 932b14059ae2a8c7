"""The promises of membership in a simulated network, which is a new one for each seed."""

from __future__ import annotations

import pytest

from tests.actors.cluster.scenarios import SCENARIOS, Scenario, failures
from tests.actors.cluster.simulator import Cluster
from tests.support.soak import SOAK, runs

SEEDS = range(runs(15, quick=1))


@pytest.mark.slow
@pytest.mark.timeout(180 + 60 * SOAK)
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_it_holds_under_all_seeds(scenario: Scenario) -> None:
    found = failures(scenario, SEEDS)
    assert not found, f"{len(found)} of {len(SEEDS)}; the first: seed {found[0][0]}: {found[0][1]}"


@pytest.mark.slow
def test_the_load_of_a_member_does_not_grow_with_the_cluster() -> None:
    """SWIM, section 4: constant expected load per member."""
    rates = {}
    for size in (3, 12, 40 if SOAK else 20):
        cluster = Cluster(seed=size)
        cluster.form(size)
        cluster.run(10)
        before = sum(node.sent for node in cluster.nodes.values())
        cluster.run(30)
        rates[size] = (sum(node.sent for node in cluster.nodes.values()) - before) / size / 30
    assert max(rates.values()) < 4, rates


def test_the_same_seed_is_the_same_run() -> None:
    def run() -> tuple[str, list[int]]:
        cluster = Cluster(seed=5)
        cluster.form(5)
        cluster.network.loss = 0.2
        cluster.crash("b")
        cluster.run(30)
        return cluster.picture(), [node.sent for node in cluster.nodes.values()]

    assert run() == run()


@pytest.mark.slow
def test_a_large_cluster_finds_and_downs_a_dead_member() -> None:
    cluster = Cluster(seed=1)
    members = cluster.form(60 if SOAK else 20)
    cluster.crash(members[7])
    live = [m for m in members if m != members[7]]
    assert cluster.run_until(
        lambda: all(cluster.state(by, members[7]) == "down" for by in live), 25
    ), cluster.picture()

"""What a member concludes from data that is still crossing a slow link."""

from __future__ import annotations

import pytest

from holon_actors.distributed.consensus.core.effects import Placed
from holon_actors.distributed.consensus.core.inputs import InTransit
from holon_actors.distributed.consensus.core.roles import Role
from holon_actors.distributed.consensus.core.settings import CoreSettings
from tests.distributed.consensus.core.kit import Cluster

MANY_TICKS = 100  # several election timeouts


@pytest.fixture
def cluster() -> Cluster:
    """A group that `a` leads."""
    cluster = Cluster("a", "b", "c", settings=CoreSettings(lease_reads=True))
    cluster.elect("a")
    return cluster


def transfer(cluster: Cluster, name: str, event: InTransit) -> None:
    """Let time pass for one member, which notices the transfer but receives no whole message."""
    for _ in range(MANY_TICKS):
        cluster.do(name, event)
        cluster.tick(name, settle=False)


@pytest.mark.parametrize(
    ("sender", "is_incoming", "follows"),
    [("a", True, True), ("a", False, False), ("c", True, False)],
)
def test_only_bytes_from_the_leader_postpone_an_election(cluster, sender, is_incoming, follows):
    transfer(cluster, "b", InTransit(sender, is_incoming))
    assert (cluster["b"].core.role is Role.FOLLOWER) == follows


def test_a_member_follows_again_when_the_bytes_of_its_leader_continue(cluster):
    core = cluster["b"].core
    cluster.tick("b", times=MANY_TICKS, settle=False)
    assert (core.status().leader, core.term_leader) == (None, "a")
    cluster.do("b", InTransit("a", is_incoming=True))
    assert (core.role, core.status().leader, core.term) == (Role.FOLLOWER, "a", 1)


@pytest.mark.parametrize(
    ("sender", "is_incoming", "leads"),
    [("b", True, True), ("b", False, False), ("stranger", True, False)],
)
def test_only_bytes_from_a_member_count_for_a_leaders_quorum(cluster, sender, is_incoming, leads):
    transfer(cluster, "a", InTransit(sender, is_incoming))
    assert cluster["a"].leads == leads


@pytest.mark.parametrize("lease", [False, True])
def test_bytes_neither_confirm_a_read_nor_extend_a_lease(cluster, lease):
    cluster.cut |= {("a", "b"), ("a", "c")}
    for _ in range(MANY_TICKS):
        cluster.do("b", InTransit("a", is_incoming=True))
        cluster.tick("a")
    request = cluster.read("a", lease=lease)
    cluster.do("a", InTransit("b", is_incoming=True))
    cluster.do("b", InTransit("a", is_incoming=True))
    cluster.settle()
    assert cluster["a"].leads
    assert cluster.answer("a", request) is None


def test_forwarded_requests_outlast_a_transfer(cluster):
    (proposal,) = cluster.propose("b", b"x", settle=False)
    read = cluster.read("b", settle=False)
    transfer(cluster, "b", InTransit("a", is_incoming=True))
    assert cluster.answer("b", read) is None
    cluster.settle()
    assert isinstance(cluster.answer("b", proposal), Placed)
    assert cluster.answer("b", read) is not None


@pytest.mark.parametrize(("name", "sender"), [("a", "b"), ("b", "a")])
def test_a_member_replicates_for_an_election_timeout_after_the_last_bytes(cluster, name, sender):
    transfer(cluster, name, InTransit(sender, is_incoming=True))
    cluster.do(name, InTransit(sender, is_incoming=True))
    cluster.tick(name, times=cluster.settings.election_ticks - 1, settle=False)
    assert cluster[name].core.is_replicating
    cluster.tick(name, settle=False)
    assert not cluster[name].core.is_replicating

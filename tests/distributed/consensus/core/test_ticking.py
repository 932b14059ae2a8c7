"""Tests of the work that ticks cause."""

from __future__ import annotations

import pytest

from holon_actors.distributed.consensus.core import reasons
from holon_actors.distributed.consensus.core.effects import (
    NOTHING,
    Placed,
    ReadAt,
    RequestRejected,
)
from holon_actors.distributed.consensus.core.inputs import Tick, Transfer
from holon_actors.distributed.consensus.core.messages import (
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    SnapshotReply,
    VoteReply,
)
from holon_actors.distributed.consensus.core.roles import Role
from holon_actors.distributed.consensus.core.settings import CoreSettings
from tests.distributed.consensus.core.kit import Cluster, voters


def led(settings: CoreSettings | None = None, names: str = "abc") -> Cluster:
    cluster = Cluster(*names, settings=settings)
    cluster.elect("a")
    cluster.settle()
    return cluster


def beats(cluster: Cluster, ticks: int) -> list[int]:
    return [
        len([m for m in cluster.do("a", Tick()).messages if isinstance(m, Heartbeat)])
        for _ in range(ticks)
    ]


def test_a_tick_at_which_nothing_is_due_is_only_counted() -> None:
    cluster = led()
    state = cluster["b"].core._state
    ticks, elapsed = state.ticks, state.elapsed
    assert cluster.do("b", Tick()) is NOTHING
    assert (state.ticks, state.elapsed) == (ticks + 1, elapsed + 1)


def test_a_leader_sends_heartbeats_to_all_in_its_rhythm() -> None:
    assert beats(led(), 3) == [2, 2, 2]
    assert beats(led(CoreSettings(heartbeat_ticks=3)), 6) == [0, 0, 2, 0, 0, 2]


def test_a_read_s_round_is_a_heartbeat_too() -> None:
    cluster = led(CoreSettings(heartbeat_ticks=3))
    cluster.tick("a", times=2)
    cluster.read("a")
    assert beats(cluster, 3) == [0, 0, 2]


def test_a_leader_that_hears_no_quorum_for_an_election_timeout_steps_down() -> None:
    """Thesis 6.2."""
    cluster = led()
    cluster.isolate("a")
    cluster.tick("a", times=19)
    assert cluster["a"].leads
    cluster.tick("a")
    status = cluster["a"].core.status()
    assert (status.role, status.term, status.leader) == (Role.FOLLOWER, 1, None)


def test_a_leader_has_as_long_to_hear_a_quorum_however_long_its_election_took() -> None:
    cluster = Cluster("a", "b", "c", settings=CoreSettings(pre_vote=False))
    while cluster["a"].core.role is not Role.CANDIDATE:
        cluster.tick("a", settle=False)
    cluster.tick("a", times=9, settle=False)
    cluster.do("a", VoteReply("b", "a", 1, True))
    cluster.isolate("a")
    cluster.tick("a", times=19)
    assert cluster["a"].leads


def test_a_leader_that_hears_a_quorum_leads_on() -> None:
    cluster = led(names="abcde")
    cluster.isolate("d", "e")
    cluster.tick("a", times=100)
    assert cluster["a"].leads


def test_a_leader_needs_to_hear_voters_and_not_learners() -> None:
    cluster = Cluster("a", "b", "c", configuration=voters("a", "b", learners="c"))
    cluster.elect("a")
    cluster.crash("b")
    cluster.tick("a", "c", times=20)
    assert not cluster["a"].leads


def test_one_sign_of_life_in_each_timeout_is_enough() -> None:
    cluster = led()
    cluster.isolate("a")
    for _ in range(10):
        cluster.do("a", HeartbeatReply("b", "a", 1, 0))
        cluster.tick("a", times=10)
        assert cluster["a"].leads
    cluster.tick("a", times=10)
    assert not cluster["a"].leads


def test_whatever_a_member_says_is_a_sign_of_its_life() -> None:
    for sign in (
        HeartbeatReply("b", "a", 1, 0),
        AppendReply("b", "a", 1, 1),
        SnapshotReply("b", "a", 1, 1, 0),
    ):
        cluster = led()
        cluster.isolate("a")
        cluster.tick("a", times=10)
        cluster.do("a", sign)
        cluster.tick("a", times=10)
        assert cluster["a"].leads


def test_without_check_quorum_a_leader_leads_on() -> None:
    cluster = led(CoreSettings(check_quorum=False))
    cluster.isolate("a")
    cluster.tick("a", times=100)
    assert cluster["a"].leads


def test_a_group_of_one_is_a_quorum() -> None:
    cluster = led(names="a")
    cluster.tick("a", times=100)
    assert cluster["a"].leads


def test_a_leader_whose_disk_hangs_hands_over_after_two_election_timeouts() -> None:
    cluster = led()
    cluster.slow.add("a")
    cluster.propose("a", b"x")
    core = cluster["a"].core
    cluster.tick("a", times=19)
    assert (core.disk_waited, core.disk_hangs, cluster.leaders) == (19, False, ["a"])
    cluster.tick("a")
    assert (core.disk_waited, core.disk_hangs, core.role) == (20, True, Role.FOLLOWER)
    assert len(cluster.leaders) == 1
    request = cluster.propose(cluster.leaders[0], b"y")[0]
    assert isinstance(cluster.answer(cluster.leaders[0], request), Placed)
    assert [entry.data for entry in cluster["b"].applied][-1] == b"y"
    cluster.slow.clear()
    cluster.store("a")
    cluster.tick()
    assert cluster["a"].state == cluster["b"].state


def test_a_leader_whose_disk_is_only_slow_leads_on() -> None:
    cluster = led()
    cluster.slow.add("a")
    for _ in range(10):
        cluster.propose("a", b"x", b"y")
        cluster.tick("a", times=19)
        cluster.propose("a", b"z")
        cluster.store("a", 1)
    assert cluster.leaders == ["a"]


@pytest.mark.parametrize("names", ["a", "ab"])
def test_a_leader_whose_disk_hangs_leads_on_if_the_others_could_not_commit(names: str) -> None:
    cluster = led(names=names)
    cluster.slow.add("a")
    request = cluster.propose("a", b"x")[0]
    cluster.tick(times=100)
    assert cluster.leaders == ["a"]
    assert isinstance(cluster.answer("a", cluster.read("a")), ReadAt)
    cluster.store("a")
    assert isinstance(cluster.answer("a", request), Placed)
    assert cluster["a"].applied[-1].data == b"x"


def test_a_transfer_to_a_member_whose_disk_hangs_fails_and_the_leader_leads_on() -> None:
    cluster = led()
    cluster.slow.add("b")
    request = cluster.ask("a", Transfer, target="b")  # nobody knows yet: the group was idle
    cluster.tick(times=30)
    assert cluster.answer("a", request) == RequestRejected(
        request, reasons.NOT_HANDED_OVER, "b", unknown=True
    )
    assert cluster.leaders == ["a"]
    assert cluster["a"].core.status().term == 1

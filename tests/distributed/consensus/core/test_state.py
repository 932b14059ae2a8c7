"""Roles and terms."""

from __future__ import annotations

import random

import pytest

from holon_actors.distributed.consensus.core._forwarded import Forwarded
from holon_actors.distributed.consensus.core._outbox import Outbox
from holon_actors.distributed.consensus.core._state import CoreState
from holon_actors.distributed.consensus.core.effects import Recovered, RequestRejected, ShellReply
from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.core.reasons import LOST_LEADERSHIP
from holon_actors.distributed.consensus.core.roles import TRANSITIONS, Role
from holon_actors.distributed.consensus.core.settings import CoreSettings
from tests.distributed.consensus.core.kit import entries, genesis, voters

ABC = voters("a", "b", "c")


def state() -> CoreState:
    return CoreState("a", genesis(ABC), CoreSettings(), random.Random(1))


def leader() -> CoreState:
    made = state()
    made.become_candidate()
    made.become_leader()
    return made


def test_every_role_can_be_left_and_a_leader_only_steps_down() -> None:
    assert set(TRANSITIONS) == set(Role)
    assert TRANSITIONS[Role.LEADER] == {Role.FOLLOWER}
    assert [role for role in Role if Role.LEADER in TRANSITIONS[role]] == [Role.CANDIDATE]


def test_a_follower_cannot_become_a_leader() -> None:
    with pytest.raises(AssertionError, match="LEADER"):
        state().become_leader()


def test_a_leader_cannot_begin_an_election() -> None:
    for begin in (CoreState.become_candidate, CoreState.become_pre_candidate):
        with pytest.raises(AssertionError):
            begin(leader())


def test_a_term_comes_with_no_vote_and_no_leader() -> None:
    made = state()
    made.become_candidate()
    made.become_follower(5, None)
    assert (made.term, made.vote, made.leader) == (5, None, None)
    assert made.journal.changed


def test_a_term_that_is_over_does_not_come_back() -> None:
    made = state()
    made.become_follower(5, "b")
    made.become_follower(4, "b")
    assert made.term == 5


def test_a_vote_is_given_once() -> None:
    made = state()
    made.vote_for("b")
    made.journal.changed = False
    made.vote_for("b")
    assert not made.journal.changed
    with pytest.raises(AssertionError):
        made.vote_for("c")


def test_a_follower_that_learns_of_a_term_goes_on_waiting() -> None:
    made = state()
    made.elapsed = 7
    made.become_follower(5, None)
    assert made.elapsed == 7


def test_who_stops_being_a_candidate_or_leader_waits_anew() -> None:
    for made in (leader(), state()):
        if made.role is Role.FOLLOWER:
            made.become_pre_candidate()
        made.elapsed = 7
        made.become_follower(made.term, None)
        assert made.elapsed == 0


def test_what_a_leader_has_goes_with_its_leadership() -> None:
    made = leader()
    assert made.leader_state is not None
    assert made.leader == "a"
    made.become_follower(made.term, None)
    assert (made.leader_state, made.leader) == (None, None)


def test_votes_are_for_one_election() -> None:
    made = state()
    made.become_candidate()
    made.votes["b"] = True
    made.become_candidate()
    assert made.votes == {}


def test_a_log_from_a_term_that_the_disk_does_not_know_is_not_a_log() -> None:
    disk = Recovered(1, None, 0, SnapshotMeta(0, 0, ABC), 0, 0, entries(2))
    with pytest.raises(AssertionError):
        CoreState("a", disk, CoreSettings(), random.Random(1))


# --- forwarded ---


def replies(outbox: Outbox) -> list[ShellReply]:
    return list(outbox.effects(None, ()).replies)


def test_an_answer_ends_the_wait_once() -> None:
    forwarded = Forwarded()
    forwarded.add_proposal(1, 10, 0)
    forwarded.add_read(2, 0)
    assert (forwarded.size, forwarded.reads, forwarded.count) == (10, 1, 2)
    assert forwarded.end_proposal(1)
    assert forwarded.end_read(2)
    assert (forwarded.size, forwarded.reads) == (0, 0)
    assert not forwarded.end_proposal(1)
    assert not forwarded.end_read(2)
    assert forwarded.count == 0


def test_what_waits_too_long_is_given_up_and_what_does_not_is_not() -> None:
    forwarded, outbox = Forwarded(), Outbox()
    forwarded.expire(9, outbox)
    for tick in (4, 5):
        forwarded.add_proposal(tick, 10, tick)
        forwarded.add_read(10 + tick, tick)
    forwarded.expire(5, outbox)
    assert replies(outbox) == [
        RequestRejected(4, LOST_LEADERSHIP, unknown=True),
        RequestRejected(14, LOST_LEADERSHIP),
    ]
    assert (forwarded.size, forwarded.reads) == (10, 1)


def test_another_leader_knows_of_nothing_that_was_passed_on() -> None:
    forwarded, outbox = Forwarded(), Outbox()
    forwarded.add_proposal(1, 10, 0)
    forwarded.add_read(2, 0)
    forwarded.lose(outbox)
    forwarded.lose(outbox)
    assert replies(outbox) == [
        RequestRejected(1, LOST_LEADERSHIP, unknown=True),
        RequestRejected(2, LOST_LEADERSHIP),
    ]
    assert (forwarded.size, forwarded.count) == (0, 0)

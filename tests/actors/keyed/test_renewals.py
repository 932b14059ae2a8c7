"""Which voters renew a lapsed lease, and what a voter doubts after an isolation."""

import math
from dataclasses import replace

import pytest

from holon_actors.actors.keyed.core import wire
from holon_actors.actors.keyed.core.environment import Members, NodeId, Times
from holon_actors.actors.keyed.core.messages import Beat
from holon_actors.actors.keyed.core.voter import Voter

HOST = NodeId("host", 1)
CALLER = NodeId("caller", 1)


class OpenLinks:
    def is_up(self, address):
        return True

    def get_confirmed_at(self, address):
        return -math.inf


def list_members(**states):
    """Return the view of the voter "me". All members but the host are voters."""
    states = {"me": "alive", "host": "alive", **states}
    present = [name for name, state in states.items() if state in ("alive", "suspect")]
    voters = tuple(NodeId(name, 1) for name in present if name != "host")
    listed = {name: (1, state) for name, state in states.items()}
    return Members(NodeId("me", 1), True, voters, voters, listed, -math.inf)


def make_beat(now, hosted=("Room",), *, is_resuming=False):
    return Beat(
        number=1, sent_at=now, hosted=hosted, list_version=0, down_hosts=[], is_resuming=is_resuming
    )


def start_voter(members):
    """Return a voter whose host has had its last lease at second 10."""
    voter = Voter(Times.derive(1.0), 0.0)
    for now in range(11):
        voter.answer(HOST, make_beat(now), members, now)
    return voter


def keep_running(voter, members, seconds):
    """Let a caller beat in each of some seconds, and return the last reply."""
    replies = [voter.answer(CALLER, make_beat(now, ()), members, now) for now in seconds]
    return replies[-1]


def test_only_a_voter_that_lists_a_host_renews_its_lapsed_lease():
    members = list_members()
    resuming = make_beat(30, is_resuming=True)
    assert not start_voter(members).answer(HOST, resuming, members, 30).is_unknown

    restarted = Voter(Times.derive(1.0), 29.0)
    reply = restarted.answer(HOST, resuming, members, 30)
    assert (reply.is_unknown, reply.hosts) == (True, {})
    # The host has killed its actors, and starts anew.
    reply = restarted.answer(HOST, make_beat(31), members, 31)
    assert (reply.is_unknown, list(reply.hosts)) == (False, [HOST])


@pytest.mark.parametrize(("suspicion_s", "is_passed_on"), [(3, True), (8, False)])
def test_a_voter_that_was_long_in_a_minority_passes_a_host_on_only_after_its_next_lease(
    suspicion_s, is_passed_on
):
    def introduce(newcomer, now):
        members = list_members(b="alive", **{newcomer: "alive"})
        return dict(voter.introduce(members, OpenLinks(), now))[NodeId(newcomer, 1)].hosts

    voter = start_voter(list_members(b="alive"))
    now = 11 + suspicion_s
    keep_running(voter, list_members(b="suspect"), range(11, now))
    assert (HOST in introduce("c", now)) == is_passed_on
    voter.answer(HOST, make_beat(now), list_members(b="alive"), now)
    assert HOST in introduce("d", now)


@pytest.mark.parametrize(
    ("fate", "is_by_hand", "waits"),
    [("down", False, True), ("down", True, False), ("left", False, False)],
)
def test_a_voter_that_wakes_up_alone_waits_as_a_new_cluster(fate, is_by_hand, waits):
    voter = start_voter(list_members(b="alive", c="alive"))
    if is_by_hand:
        voter.note_down_by_hand()
    alone = list_members(b=fate, c=fate)
    assert keep_running(voter, alone, range(100, 107)).is_established != waits
    assert keep_running(voter, alone, [107]).is_established


@pytest.mark.parametrize(("farewells", "is_passed_on"), [("", False), ("b", False), ("bc", True)])
def test_a_voter_that_was_blocked_passes_itself_on_only_after_the_farewells_of_all_others(
    farewells, is_passed_on
):
    members = list_members(b="alive", c="alive")
    voter = start_voter(members)
    voter.answer(members.me, make_beat(10), members, 10)
    keep_running(voter, members, [30])
    members = replace(
        list_members(newcomer="alive"), farewells=frozenset(NodeId(name, 1) for name in farewells)
    )
    keep_running(voter, members, [31])
    ((_, introduction),) = voter.introduce(members, OpenLinks(), 31)
    assert list(introduction.hosts) == ([members.me] if is_passed_on else [])


def test_the_flags_of_a_renewal_arrive():
    beat = make_beat(1.0, is_resuming=True)
    reply = Voter(Times.derive(1.0), 0.0).answer(HOST, beat, list_members(), 1.0)
    assert wire.unpack(wire.pack(beat)).is_resuming
    assert wire.unpack(wire.pack(reply)).is_unknown

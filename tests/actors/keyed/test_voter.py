"""When a voter revokes a lease, for orders of events that the simulation does not produce."""

import math

from holon_actors.actors.keyed.core.environment import Members, NodeId, Times
from holon_actors.actors.keyed.core.messages import Beat
from holon_actors.actors.keyed.core.voter import Voter

ME = NodeId("voter", 1)
HOST = NodeId("host", 1)
CALLER = NodeId("caller", 1)


def list_members(**states):
    states = {address: (1, state) for address, state in {"voter": "alive", **states}.items()}
    return Members(ME, True, (ME,), (ME,), states, -math.inf)


def beat(voter, source, members, now, *, hosted=(), down_hosts=()):
    message = Beat(number=1, sent_at=now, hosted=hosted, list_version=0, down_hosts=down_hosts)
    return voter.answer(source, message, members, now)


def find_time_of_revocation(voter, members, first_s):
    for now in range(first_s, first_s + 30):
        if beat(voter, CALLER, members, now, down_hosts=[HOST]).revoked:
            return now
    return math.inf


def start_voter():
    """Return a voter whose host has had its last lease at second 10."""
    voter = Voter(Times.derive(1.0), 0.0)
    for now in range(11):
        beat(voter, HOST, list_members(host="alive"), now, hosted=["Room"])
    return voter


def test_a_voter_that_wakes_up_to_the_news_of_a_death_waits_seven_heartbeats():
    revoked_at = find_time_of_revocation(start_voter(), list_members(host="down"), first_s=30)
    assert revoked_at == 37, "a key runs twice, as the host has counted on this voter meanwhile"


def test_a_report_alone_does_not_revoke_the_lease_of_a_member():
    members = list_members(host="alive")
    voter = start_voter()
    assert find_time_of_revocation(voter, members, first_s=11) == math.inf
    assert not beat(voter, HOST, members, 41, hosted=["Room"]).is_rejected


def test_a_host_that_membership_has_forgotten_is_revoked_and_rejected_for_good():
    voter = start_voter()
    assert find_time_of_revocation(voter, list_members(), first_s=11) == 18
    assert beat(voter, HOST, list_members(), 19, hosted=["Room"]).is_rejected

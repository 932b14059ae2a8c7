"""A bug for each rule of the protocol of keyed actors, which its seeded properties must find."""

from dataclasses import replace

import pytest

from holon_actors.actors.keyed import service
from holon_actors.actors.keyed.core import ownership
from holon_actors.actors.keyed.core.directory import Directory
from holon_actors.actors.keyed.core.environment import Times
from holon_actors.actors.keyed.core.lease import Lease
from holon_actors.actors.keyed.core.new_cluster import ClusterAge
from holon_actors.actors.keyed.core.ownership import Ownership
from holon_actors.actors.keyed.core.peers import Handoffs, Peer
from holon_actors.actors.keyed.core.voter import Voter
from holon_actors.actors.keyed.departure import Departure
from holon_actors.actors.keyed.host import Host
from holon_actors.actors.keyed.links import NodeLinks
from holon_actors.actors.remote.sessions.session import Session
from tests.actors.keyed import scenarios, test_voter
from tests.actors.keyed.core_simulator import run_with_late_views
from tests.planted.kit import assert_found

# `test_right_programs.py` runs this one without a bug.
scenario = scenarios.a_frozen_host_wakes_up_harmlessly

derive_times = Times.derive
end_handoff = Handoffs.end


def does_nothing(*_, **__):
    pass


async def waits_for_nothing(*_):
    pass


def returns(value):
    return lambda *_, **__: value


def ignores_acks(own, claimed):
    for peer in own.hosts.values():
        claimed &= ~peer.position.claims
    return claimed


def ignores_claims(own, claimed):
    return claimed if all(peer.ack >= own._claim_version for peer in own.hosts.values()) else 0


def has_withdrawn(own):
    return own.accepting != own.serving


def bids_at_once(own, *, may_host):
    own.is_bidding = may_host and own.has_entered


def keeps_end_secret(handoffs, shard, key):
    end_handoff(handoffs, shard, key)
    handoffs.forget_ended()


def skips_lease_check(host, key):
    slot = host.slots.get(key)
    return None if slot is None else slot.open_cell


def revokes_early(heartbeat_s):
    return replace(derive_times(heartbeat_s), revocation_s=3 * heartbeat_s)


def gives_no_grace(heartbeat_s):
    return replace(derive_times(heartbeat_s), grace_s=0)


def fences_when_late(lease, members, links, now):
    return now >= lease.valid_until and lease._grace_left_s <= 0


def ignores_own_stall(voter, members, now):
    if members.me not in members.voters_with_vote:
        voter._waits_from = now


def ignores_own_vote(voter, members, now):
    if now - voter._last_active_at > voter._times.stall_s:
        voter._waits_from = now
    voter._last_active_at = now


TWICE = "runs twice"
LOST = "lost|has failed"
SILENT = "does not answer"
UNANSWERED = f"{SILENT}|{LOST}"  # The ask that fails may be one of the traffic, or of a check.
PLANNED = scenarios.planned_changes_lose_nothing
LATE = scenarios.late_voters_cost_no_state
MISSED = scenarios.a_new_host_that_misses_a_host_stalls_no_key
CUT_OFF = scenarios.a_host_that_is_cut_off_stops_first
BLOCKED = scenarios.a_host_counts_on_a_blocked_voter
FROZEN = scenarios.a_frozen_host_wakes_up_harmlessly
REPLACED = scenarios.new_voters_know_a_blocked_host
RESTART = scenarios.a_seed_that_restarts_waits_for_the_old_hosts

BUGS = {
    # Claims, and the voters' lists of hosts
    "a host ignores claims": (Ownership, "_find_uncontested", ignores_claims, PLANNED, TWICE),
    "the lists are not read": (Directory, "update", does_nothing, PLANNED, SILENT),
    "a new voter gets no list": (Voter, "take_introduction", does_nothing, REPLACED, TWICE),
    "a host bids at once": (Ownership, "decide_bid", bids_at_once, MISSED, TWICE),
    "a new cluster does not wait": (ClusterAge, "is_established", returns(True), RESTART, TWICE),
    # Moves
    "callers are not awaited": (Ownership, "can_release", property(has_withdrawn), PLANNED, LOST),
    "handoffs are not awaited": (Ownership, "list_previous_hosts", returns([]), PLANNED, TWICE),
    "a handoff's end is not told": (Handoffs, "end", keeps_end_secret, PLANNED, UNANSWERED),
    "a host leaves at once": (
        Departure,
        "_run",
        waits_for_nothing,
        PLANNED,
        f"{TWICE}|{LOST}",
    ),
    "unread messages are dropped": (Host, "take_over_unread", does_nothing, PLANNED, UNANSWERED),
    # Leases
    "a host is never fenced": (Lease, "is_lost", returns(False), CUT_OFF, TWICE),
    "a late voter costs the state": (Lease, "is_lost", fences_when_late, LATE, LOST),
    "a blocked host gets no grace": (Times, "derive", gives_no_grace, LATE, LOST),
    "a delivery needs no lease": (Host, "touch_and_find_open", skips_lease_check, FROZEN, TWICE),
    "a last hook needs no lease": (service, "guard_hook", waits_for_nothing, FROZEN, TWICE),
    "a silent link ends in silence": (Session, "report_end", does_nothing, FROZEN, TWICE),
    "old data confirms a link": (
        NodeLinks,
        "get_confirmed_at",
        NodeLinks.get_heard_at,
        CUT_OFF,
        TWICE,
    ),
    # Revocations
    "down is enough": (Directory, "is_revoked", returns(True), CUT_OFF, TWICE),
    "a voter revokes early": (Times, "derive", revokes_early, CUT_OFF, TWICE),
    "a newcomer revokes at once": (
        Voter,
        "_restart_waits_if_due",
        ignores_own_vote,
        BLOCKED,
        TWICE,
    ),
}
# These need views of the members, or losses of statuses, that the simulation rarely produces.
CORE_BUGS = {
    "a host needs no acknowledgement": (Ownership, "_find_uncontested", ignores_acks, TWICE),
    "a lost status is not repeated": (Peer, "unlink", does_nothing, SILENT),
}


@pytest.mark.matrix
@pytest.mark.parametrize("bug", BUGS)
def test_a_property_finds_the_bug(bug, monkeypatch):
    owner, name, replacement, scenario, saying = BUGS[bug]
    monkeypatch.setattr(owner, name, replacement)
    assert_found(scenario, AssertionError, saying, steps_max=10**7, check_determinism=False)


@pytest.mark.matrix
@pytest.mark.parametrize("bug", CORE_BUGS)
def test_the_property_of_the_core_finds_the_bug(bug, monkeypatch):
    owner, name, replacement, saying = CORE_BUGS[bug]
    monkeypatch.setattr(owner, name, replacement)
    monkeypatch.setattr(ownership, "_WITHDRAWN_MAX", 1024)
    with pytest.raises(AssertionError, match=saying):  # noqa: PT012
        for seed in range(200):
            run_with_late_views(seed)


def test_a_voter_that_forgets_its_stall_is_found(monkeypatch):
    monkeypatch.setattr(Voter, "_restart_waits_if_due", ignores_own_stall)
    with pytest.raises(AssertionError, match=TWICE):
        test_voter.test_a_voter_that_wakes_up_to_the_news_of_a_death_waits_seven_heartbeats()

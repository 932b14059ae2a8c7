"""A bug for each rule of the protocol of keyed actors, which its seeded properties must find."""

import math
from dataclasses import replace
from functools import partial

import pytest

from holon_actors.actors.cluster.cluster import Cluster
from holon_actors.actors.cluster.join_history import JoinHistory
from holon_actors.actors.keyed import pace, service
from holon_actors.actors.keyed.core import ownership
from holon_actors.actors.keyed.core.directory import Directory
from holon_actors.actors.keyed.core.environment import Members, Times
from holon_actors.actors.keyed.core.isolation import Isolation
from holon_actors.actors.keyed.core.lease import Lease
from holon_actors.actors.keyed.core.new_cluster import ClusterAge
from holon_actors.actors.keyed.core.ownership import Ownership
from holon_actors.actors.keyed.core.peers import Handoffs, Peer
from holon_actors.actors.keyed.core.voter import Voter
from holon_actors.actors.keyed.departure import Departure
from holon_actors.actors.keyed.gate import LeaseGate
from holon_actors.actors.keyed.host import Host
from holon_actors.actors.keyed.links import NodeLinks
from holon_actors.actors.keyed.pace import StopPace
from holon_actors.actors.remote.sessions.session import Session
from tests.actors.keyed import (
    absences,
    scenarios,
    test_absences,
    test_renewals,
    test_saves,
    test_voter,
)
from tests.actors.keyed.core_simulator import run_with_late_views
from tests.planted.kit import assert_found

# `test_right_programs.py` runs this one without a bug.
scenario = scenarios.a_frozen_host_wakes_up_harmlessly

derive_times = Times.derive
end_handoff = Handoffs.end
restart_waits_if_due = Voter._restart_waits_if_due
detect_isolation = Isolation.detect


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
    restart_waits_if_due(voter, replace(members, voters_with_vote=(members.me,)), now)


def restarts_waits_after_any_stall(voter, members, now):
    for host in voter._hosts.values():
        host.first_due_at = math.inf
    restart_waits_if_due(voter, members, now)


def never_suspends(lease, members, links, now):
    return math.inf


def suspends_when_late(lease, members, links, now):
    return lease.valid_until


def counts_any_stop_as_queued(stop_pace, slot, now, *, has_finished):
    stop_pace._moving_until = math.inf


def puts_any_stop_into_window(stop_pace, slot, now):
    stop_pace._window[slot] = stop_pace._began_at.setdefault(slot, now)


def lets_handlers_go_on(gate, cell, error):
    yield from ()
    return error


def counts_voters_that_have_left(members, earlier_voters):
    return len(members.voters) <= len(earlier_voters) // 2


def doubts_at_first_suspicion(isolation, members, gap_s, now):
    return detect_isolation(isolation, members, gap_s, now) or not members.are_most_voters_alive


TWICE = "runs twice"
LOST = "lost|has failed"
SILENT = "does not answer"
IDLE = "serves no key"
UNANSWERED = f"{SILENT}|{LOST}"  # The ask that fails may be one of the traffic, or of a check.
PLANNED = scenarios.planned_changes_lose_nothing
LATE = scenarios.late_voters_cost_no_state
MISSED = scenarios.a_new_host_that_misses_a_host_stalls_no_key
CUT_OFF = scenarios.a_host_that_is_cut_off_stops_first
BLOCKED = scenarios.a_host_counts_on_a_blocked_voter
FROZEN = scenarios.a_frozen_host_wakes_up_harmlessly
REPLACED = scenarios.new_voters_know_a_blocked_host
RESTART = scenarios.a_seed_that_restarts_waits_for_the_old_hosts
CHANGED = scenarios.a_change_of_voters_costs_a_blocked_host_no_state
STALLS = scenarios.keys_return_while_stalls_recur
SECOND = scenarios.a_seed_that_restarts_cut_off_serves_no_key
ABSENT_HOST = absences.an_absent_host_brings_no_old_state_back
ABSENT_VOTER = absences.an_absent_voter_brings_no_old_state_back
# The wide properties find these bugs too, but with fewer choices they take fewer seeds.
FORGOTTEN = partial(
    ABSENT_HOST,
    absences=["frozen"],
    waits_s=absences.WAITS_S[-1:],
    changes=[absences.deploy_nothing],
    hasty_operators=[False],
)
DEPLOYED = partial(
    ABSENT_HOST,
    absences=["frozen"],
    waits_s=[0],
    changes=[absences.deploy],
    hasty_operators=[False],
)
RESTARTED = partial(
    ABSENT_HOST,
    absences=["blocked"],
    waits_s=[0],
    changes=[absences.restart_all_at_once],
    hasty_operators=[False],
)
DECLARED = partial(ABSENT_HOST, waits_s=[0], changes=[absences.deploy], hasty_operators=[True])
OUTLIVED = partial(ABSENT_VOTER, waits_s=absences.WAITS_S[1:2], changes=[absences.deploy])
OUTLIVED_CUT_OFF = partial(OUTLIVED, absences=["cut off"])
OUTLIVED_FROZEN = partial(OUTLIVED, absences=["frozen and cut off"])
JOIN = partial(scenarios.saves_that_queue_are_not_lost, changes=["join"])
MANY_STOPS = partial(scenarios.saves_that_queue_are_not_lost, changes=["shutdown", "idleness"])

BUGS = {
    # Claims, and the voters' lists of hosts
    "a host ignores claims": (Ownership, "_find_uncontested", ignores_claims, PLANNED, TWICE),
    "the lists are not read": (Directory, "update", does_nothing, PLANNED, SILENT),
    "a new voter gets no list": (Voter, "take_introduction", does_nothing, REPLACED, LOST),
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
        f"{TWICE}|{LOST}|different hosts",
    ),
    "unread messages are dropped": (Host, "take_over_unread", does_nothing, PLANNED, UNANSWERED),
    # Leases
    "a host is never fenced": (Lease, "is_lost", returns(False), CUT_OFF, TWICE),
    "a late voter costs the state": (Lease, "is_lost", fences_when_late, LATE, LOST),
    "a blocked host gets no grace": (Times, "derive", gives_no_grace, LATE, LOST),
    "a delivery needs no lease": (Host, "touch_and_find_open", skips_lease_check, FROZEN, LOST),
    "a last hook needs no lease": (service, "guard_hook", waits_for_nothing, FROZEN, TWICE),
    "a silent link ends in silence": (Session, "report_end", does_nothing, FROZEN, "is kept"),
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
    "any stall delays a revocation": (
        Voter,
        "_restart_waits_if_due",
        restarts_waits_after_any_stall,
        STALLS,
        SILENT,
    ),
    # Hosts that have stood still, or were away
    "a frozen host runs its timers": (Lease, "_find_end_of_steps", never_suspends, FROZEN, TWICE),
    "a frozen host's handlers go on": (LeaseGate, "wait", lets_handlers_go_on, FROZEN, TWICE),
    "a forgotten host is renewed": (Voter, "_may_grant", returns(True), FORGOTTEN, TWICE),
    "deployed voters renew any host": (Voter, "_may_grant", returns(True), DEPLOYED, TWICE),
    "restarted voters renew any host": (Voter, "_may_grant", returns(True), RESTARTED, TWICE),
    "a denial is ignored": (Lease, "take_denial", does_nothing, RESTARTED, f"{SILENT}|{IDLE}"),
    "a rejected host stays rejected": (Cluster, "_return_as_new", does_nothing, DECLARED, IDLE),
    # Voters that were away
    "a lone voter renews its lease": (
        Lease,
        "_lacks_voters",
        returns(False),
        OUTLIVED_FROZEN,
        TWICE,
    ),
    "a lone voter serves at once": (
        ClusterAge,
        "start_anew",
        does_nothing,
        OUTLIVED_CUT_OFF,
        TWICE,
    ),
    "outdated hosts are passed on": (
        Voter,
        "_list_trusted_hosts",
        Voter._list_hosts,
        OUTLIVED,
        TWICE,
    ),
    "voters that left count as lost": (
        Members,
        "has_lost_majority",
        counts_voters_that_have_left,
        CHANGED,
        LOST,
    ),
    "a suspicion isolates a voter": (Isolation, "detect", doubts_at_first_suspicion, CHANGED, LOST),
    "a lone seed serves": (JoinHistory, "list_lacking_seeds", returns([]), SECOND, TWICE),
    # Saves that queue
    "a queue gets no more time": (Host, "find_extra_time", returns(0.0), MANY_STOPS, LOST),
    "a join stops all keys at once": (Host, "count_movable_keys", returns(math.inf), JOIN, LOST),
}
# These need views of the members, or losses of statuses, that the simulation rarely produces.
CORE_BUGS = {
    "a host needs no acknowledgement": (Ownership, "_find_uncontested", ignores_acks, TWICE),
    "a lost status is not repeated": (Peer, "unlink", does_nothing, SILENT),
    "the core renews any host": (Voter, "_may_grant", returns(True), TWICE),
}
# These rules decide a time or an order of events, which an example states better than a property.
EXAMPLE_BUGS = {
    "a voter forgets its stall": (
        Voter,
        "_restart_waits_if_due",
        ignores_own_stall,
        test_voter.test_a_voter_that_wakes_up_to_the_news_of_a_death_waits_seven_heartbeats,
    ),
    "a down by hand is not believed": (
        Isolation,
        "note_down_by_hand",
        does_nothing,
        partial(
            test_renewals.test_a_voter_that_wakes_up_alone_waits_as_a_new_cluster,
            fate="down",
            is_by_hand=True,
            waits=False,
        ),
    ),
    "late replies suspend the actors": (
        Lease,
        "_find_end_of_steps",
        suspends_when_late,
        test_absences.test_work_goes_on_while_the_lease_lapses_only_because_the_replies_are_late,
    ),
    "a queue gets time without end": (
        pace,
        "_STOP_MAX_S",
        math.inf,
        test_saves.test_a_queue_gets_two_minutes_at_most,
    ),
    "quick stops count as a queue": (
        StopPace,
        "note_end",
        counts_any_stop_as_queued,
        test_saves.test_a_hook_that_hangs_beside_quick_ones_gets_ten_seconds,
    ),
    "a stop that queues leaves the window": (
        StopPace,
        "note_extension",
        does_nothing,
        test_saves.test_the_queue_of_a_join_stays_short_if_saves_wait_beyond_the_default_limit,
    ),
    "idle stops fill the window": (
        StopPace,
        "note_begin",
        puts_any_stop_into_window,
        test_saves.test_keys_that_stop_for_idleness_do_not_hold_up_a_join,
    ),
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


@pytest.mark.matrix
@pytest.mark.parametrize("bug", EXAMPLE_BUGS)
def test_an_example_finds_the_bug(bug, monkeypatch):
    owner, name, replacement, example = EXAMPLE_BUGS[bug]
    monkeypatch.setattr(owner, name, replacement)
    with pytest.raises(AssertionError):
        example()

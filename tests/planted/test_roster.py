"""A bug for each rule that keeps a stored actor from running twice, or from being stale."""

import math
from dataclasses import replace
from functools import partial

import pytest

from holon_actors import NodeUnreachable
from holon_actors.actors.keyed.core import suspicion
from holon_actors.actors.keyed.core.arbitration import Arbitration
from holon_actors.actors.keyed.core.entries import Listed
from holon_actors.actors.keyed.core.ownership import Ownership
from holon_actors.actors.keyed.core.roster import Roster
from holon_actors.actors.keyed.core.store_lease import StoreLease
from holon_actors.actors.keyed.gate import LeaseGate
from holon_actors.stored.core.rows import KeyRows
from tests.actors.keyed import test_roster
from tests.planted.kit import assert_found
from tests.stored.hosting import test_takeovers
from tests.stored.scenarios import promises_hold
from tests.stored.takeovers import Tallies

# `test_right_programs.py` runs this one without a bug.
scenario = partial(promises_hold, workload=Tallies, faults=["crash"])

detect_removal = Roster.detect_removal
grant = StoreLease.grant
take_read = Roster.take_read
update_position = Ownership._update_position
write = KeyRows.write


def does_nothing(*_, **__):
    pass


def grants_for_ever(lease, _, now):
    grant(lease, math.inf, now)


def overlooks_its_removal(roster):
    detect_removal(roster)
    return False


def takes_any_claim(_, claimed):
    return claimed


def counts_from_the_end(roster, entries, _, now):
    take_read(roster, entries, now, now)


def overlooks_its_mark(roster, entries, started_at, now):
    listed = entries.get(roster.own.number)
    if listed is not None:
        unmarked = Listed(replace(listed.entry, is_marked=False), listed.version)
        entries = {**entries, roster.own.number: unmarked}
    take_read(roster, entries, started_at, now)


def requires_no_permit(rows, _, row=None):
    return write(rows, b"", row)


# A late commit matters only if a successor has loaded the key before it, and keeps that key.
QUICK_TAKEOVERS = {"links": "bind", "hosts": 3, "uses_engine": False, "delay": 0.002, "calm_s": 3}
QUICK_TAKEOVERS |= {"max_active": 100, "idle_timeout": 120}

BUGS = {
    "a lease never ends": (StoreLease, "grant", grants_for_ever, ["freeze"], "twice|stale"),
    "a step needs no lease": (LeaseGate, "check", does_nothing, ["freeze"], "twice"),
    "a removed host goes on": (
        Roster,
        "detect_removal",
        overlooks_its_removal,
        ["freeze"],
        "twice|stale",
    ),
    "a write needs no permit": (KeyRows, "write", requires_no_permit, ["late commit"], "stale"),
    "a claim is not awaited": (
        Ownership,
        "_find_uncontested",
        takes_any_claim,
        ["deploy"],
        "twice|stale",
    ),
}


@pytest.mark.matrix("a lease never ends", "a write needs no permit")
@pytest.mark.parametrize("bug", BUGS)
def test_the_bug_is_found(bug, monkeypatch):
    owner, name, replacement, faults, symptom = BUGS[bug]
    monkeypatch.setattr(owner, name, replacement)
    choices = QUICK_TAKEOVERS if "late commit" in faults else {}
    with_bug = partial(promises_hold, workload=Tallies, faults=faults, **choices)
    assert_found(with_bug, Exception, symptom, steps_max=10**7, check_determinism=False)


# A host is rarely removed so soon after its last read, so only the core's property finds these.
CORE_BUGS = {
    "a lease counts from the end of its read": (Roster, "take_read", counts_from_the_end),
    "a mark does not end the lease": (Roster, "take_read", overlooks_its_mark),
    "a removal does not outwait the lease": (suspicion, "_CLOCK_MARGIN", 0.5),
}


@pytest.mark.parametrize("bug", CORE_BUGS)
def test_the_bug_of_the_core_is_found(bug, monkeypatch):
    monkeypatch.setattr(*CORE_BUGS[bug])

    def check_all_seeds():
        for seed in range(50):
            test_roster.check_that_no_removed_host_has_a_lease(seed)

    with pytest.raises(AssertionError, match="a removed host has its lease"):
        check_all_seeds()


def test_an_example_finds_a_host_that_keeps_its_tasks_while_it_is_cut_off(monkeypatch):
    monkeypatch.setattr(Arbitration, "_is_cut_off", lambda _: False)
    with pytest.raises(AssertionError):
        test_takeovers.test_a_host_that_is_cut_off_ends_its_tasks_before_their_successors_start()


def test_an_example_finds_a_host_that_offers_shards_to_a_node_that_it_does_not_await(monkeypatch):
    def offers_to_all(ownership):
        update_position(ownership)
        ownership._position_without_offer = ownership._position

    monkeypatch.setattr(Ownership, "_update_position", offers_to_all)
    with pytest.raises(NodeUnreachable, match="no longer hosts"):
        test_takeovers.test_a_host_that_stops_while_another_starts_loses_none_of_its_messages({})


def test_an_example_finds_a_host_that_takes_messages_until_its_removal(monkeypatch):
    monkeypatch.setattr(Arbitration, "_lacks_store_alone", lambda *_: False)
    with pytest.raises(AssertionError, match="lost"):
        test_takeovers.test_a_host_that_alone_lacks_the_store_leaves_later_messages_at_their_callers(
            caller="client", cut_s=25
        )

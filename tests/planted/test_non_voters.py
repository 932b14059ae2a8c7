"""Bugs in a cluster with non-voters, which its seeded properties must find."""

import pytest

from holon_actors.actors.cluster.group_table import GroupTable
from holon_actors.actors.cluster.non_voters.failures import Poll
from holon_actors.actors.cluster.non_voters.keeper import Keeper
from holon_actors.actors.cluster.non_voters.keeper_search import KeeperSearch
from holon_actors.actors.cluster.non_voters.non_voter import NonVoter
from holon_actors.actors.cluster.non_voters.shell import KeeperShell
from holon_actors.actors.cluster.swim import Swim
from tests.actors.cluster.non_voters import scenarios
from tests.planted.kit import assert_found

# `test_right_programs.py` runs this one without a bug.
scenario = scenarios.only_a_majority_of_voters_decides
set_relayed = GroupTable.set_relayed


def never_removes(table, address, entries):
    return set_relayed(table, address, [*table._relayed.get(address, ()), *entries])


def does_nothing(*_):
    pass


MAJORITY = (scenarios.only_a_majority_of_voters_decides, "without a majority")
REACH = (scenarios.a_host_that_most_voters_reach_stays_alive, "most voters reach")
AGREEMENT = (scenarios.views_and_groups_agree_after_the_faults, "differ")
GATHERING = (scenarios.hosts_stay_with_the_majority_of_the_voters, "differ")
RETURN = (scenarios.a_host_that_returns_brings_back_no_voter, "have come back")
BUGS = {
    "one vote decides": (Poll, "has_majority", lambda *_: True, *MAJORITY),
    "a restarted seed ignores the other voters": (Swim, "hear_of", does_nothing, *MAJORITY),
    "voters vote without dialling": (KeeperShell, "_dial", does_nothing, *REACH),
    "a missed death is never told": (Keeper, "_correct", does_nothing, *AGREEMENT),
    "a relayed actor stays": (GroupTable, "set_relayed", never_removes, *AGREEMENT),
    "a host stays with a lone voter": (KeeperSearch, "_should_move_to", does_nothing, *GATHERING),
    "a host trusts its old voters": (NonVoter, "_doubt_voters_if_due", does_nothing, *RETURN),
}


@pytest.mark.matrix
@pytest.mark.parametrize("bug", BUGS)
def test_a_property_finds_the_bug(bug, monkeypatch):
    cls, method, replacement, scenario, saying = BUGS[bug]
    monkeypatch.setattr(cls, method, replacement)
    assert_found(scenario, AssertionError, saying)

"""Bugs in the groups of a cluster, which the checks of their scenario must find."""

import pytest

from holon_actors.actors.cluster.group_table import GroupEffects, GroupTable
from holon_actors.actors.cluster.groups import ClusterGroups
from tests.actors.cluster.group_scenario import scenario
from tests.planted.kit import assert_found

set_members, set_own, open_stream = GroupTable.set_members, GroupTable.set_own, GroupTable.open


def keeps_former_members(table, incarnation, members):
    return set_members(table, incarnation or table._incarnation, table._members | dict(members))


def sends_no_leave(table, entry, *, is_member):
    effects = set_own(table, entry, is_member=is_member)
    return effects if is_member else GroupEffects(changed=effects.changed)


def sends_empty_snapshots(table, address):
    own, table._own = table._own, {}
    try:
        return open_stream(table, address)
    finally:
        table._own = own


def hides_in_silence(groups, entry):
    if (ref := groups._listed.pop(entry, None)) is not None:
        del groups._groups[entry[0]].members[ref]


BUGS = {
    "a lost node stays": (GroupTable, "lose", lambda *_: GroupEffects(), "still lists"),
    "a node that has left stays": (GroupTable, "set_members", keeps_former_members, "still lists"),
    "a leave is not sent": (GroupTable, "set_own", sends_no_leave, "still lists"),
    "a late node gets nothing": (GroupTable, "open", sends_empty_snapshots, "misses|differ"),
    "a node does not return": (GroupTable, "close", lambda *_: None, "misses|differ|still lists"),
    "a stopped actor stays": (ClusterGroups, "_actor_ended", lambda *_: None, "still lists"),
    "no GroupLeft is sent": (ClusterGroups, "_hide", hides_in_silence, "missed a notification"),
}


@pytest.mark.matrix
@pytest.mark.parametrize("bug", BUGS)
def test_the_scenario_finds_the_bug(bug, monkeypatch):
    cls, method, replacement, saying = BUGS[bug]
    monkeypatch.setattr(cls, method, replacement)
    assert_found(scenario, AssertionError, saying)

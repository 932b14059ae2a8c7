"""Bugs to be planted: members, and handing over."""

from __future__ import annotations

import dataclasses
from typing import Any

from holon_actors.distributed.consensus.core import changes, quorum
from holon_actors.distributed.consensus.core._membership import Membership
from holon_actors.distributed.consensus.core._progress import Progress
from holon_actors.distributed.consensus.core._proposals import Proposals
from holon_actors.distributed.consensus.core._replication import Replication
from holon_actors.distributed.consensus.core._state import CoreState
from holon_actors.distributed.consensus.core._transfer import Transfers
from holon_actors.distributed.consensus.core.reasons import NOT_READY
from tests.distributed.consensus.cluster.planting import Replace, mutant

__all__: list[str] = []


@mutant(2, "members are changed before an entry of the term is committed", 500, "members")
def _changes_before_it_is_ready(replace: Replace) -> None:
    right = Membership._rejection

    def refusal(self: Membership, leader_state: Any, event: Any) -> Any:
        found = right(self, leader_state, event)
        if found is not None and found[0] == NOT_READY:
            return changes.rejection(self._state.log.configuration, event)
        return found

    replace(Membership, "_rejection", refusal)


@mutant(29, "changes of members are not one at a time", 2_000, "members")
def _changes_at_the_same_time(replace: Replace) -> None:
    replace(
        Membership,
        "_is_changing",
        lambda self, leader_state: (
            leader_state.change is not None or self._state.log.configuration.joint
        ),
    )


@mutant(29, "only who entered a joint configuration leaves it", 500, "members")
def _joint_for_ever(replace: Replace) -> None:
    right = Membership.advance

    def advance(self: Membership, leader_state: Any) -> None:
        if leader_state.change is not None or not self._state.log.configuration.joint:
            right(self, leader_state)

    replace(Membership, "advance", advance)


@mutant(4, "a leader that is removed counts itself", 1_000, "members")
def _counts_itself_when_removed(replace: Replace) -> None:
    def advance(self: Replication, leader_state: Any) -> None:
        log = self._state.log
        voters = tuple(sorted({*log.configuration.voters, self._state.node}))
        configuration = dataclasses.replace(log.configuration, voters=voters)
        index = quorum.reached_value(configuration, lambda name: self.matched(leader_state, name))
        before = log.commit
        if self._may_commit(index) and log.commit_to(index):
            self._settle(leader_state, before)
            self._committed(leader_state, before)

    replace(Replication, "advance", advance)


@mutant(4, "a leader that is removed goes on leading", 1_000, "members")
def _never_retires(replace: Replace) -> None:
    replace(Transfers, "retire", lambda self, leader_state: None)


@mutant(3, "the joint configuration is skipped", 1_000, "members")
def _skips_the_joint_configuration(replace: Replace) -> None:
    right = changes.enter

    def enter(configuration: Any, change: Any) -> Any:
        entered = right(configuration, change)
        return changes.leave(entered) if entered.joint else entered

    replace(changes, "enter", enter)


@mutant(35, "an acknowledgement counts for the next member of that name", 500, "rejoins")
def _takes_one_life_for_another(replace: Replace) -> None:
    nothing = property(lambda self: 0, lambda self, index: None)
    replace(Progress, "proof_index", nothing)


@mutant(
    35,
    "a member that was added again elects itself, as its first life did",
    test="core/test_election.py::"
    "test_a_member_that_lacks_committed_entries_does_not_stand_though_its_log_names_no_other",
)
def _stands_without_committed_entries(replace: Replace) -> None:
    nothing = property(lambda self: 0, lambda self, index: None)
    replace(CoreState, "group_commit", nothing)


@mutant(
    36,
    "a reply from before a change shows that a member is live",
    test="core/test_membership.py::test_a_change_is_accepted_exactly_if_a_live_quorum_remains",
)
def _trusts_earlier_replies(replace: Replace) -> None:
    right = Membership._live

    def live(self: Membership, leader_state: Any, check: Any) -> set[str]:
        return right(self, leader_state, dataclasses.replace(check, round=check.round - 1))

    replace(Membership, "_live", live)


@mutant(
    27,
    "leadership is handed to one whose log is not complete",
    test="core/test_transfer.py::test_a_target_is_not_told_before_its_log_is_complete",
)
def _hands_over_to_anybody(replace: Replace) -> None:
    replace(Transfers, "_is_complete", lambda self, leader_state, target: True)


@mutant(
    27,
    "proposals go on being taken while leadership is handed over",
    test="core/test_proposals.py::test_nothing_is_proposed_while_leadership_is_handed_over",
)
def _proposes_while_it_hands_over(replace: Replace) -> None:
    for name in ("_all_within_limits", "_rejection"):
        _without_transfer(replace, name)


def _without_transfer(replace: Replace, name: str) -> None:
    right = getattr(Proposals, name)

    def decide(self: Proposals, leader_state: Any, what: Any) -> Any:
        kept, leader_state.transfer = leader_state.transfer, None
        decided = right(self, leader_state, what)
        leader_state.transfer = kept
        return decided

    replace(Proposals, name, decide)

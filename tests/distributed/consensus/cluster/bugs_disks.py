"""Bugs to be planted: disks that hang, and snapshots that are being restored."""

from __future__ import annotations

from typing import Any

from holon_actors.distributed.consensus.core import raft
from holon_actors.distributed.consensus.core._outbox import Outbox
from holon_actors.distributed.consensus.core._state import CoreState
from tests.distributed.consensus.cluster.planting import Replace, mutant

__all__: list[str] = []


@mutant(33, "a leader whose disk hangs goes on leading", 200, "disks")
def _leads_without_a_disk(replace: Replace) -> None:
    replace(CoreState, "disk_hangs", False)


@mutant(
    33,
    "a member whose disk hangs stands for election",
    test="core/test_election.py::test_a_member_whose_disk_hangs_neither_stands_nor_takes_over",
)
def _stands_without_a_disk(replace: Replace) -> None:
    could_lead = property(lambda self: self.log.applied >= self.log.snapshot.index)
    replace(CoreState, "_could_lead", could_lead)


@mutant(
    33,
    "a candidate whose disk hangs deposes the leader",
    test="core/test_ticking.py::"
    "test_a_transfer_to_a_member_whose_disk_hangs_fails_and_the_leader_leads_on",
)
def _tells_a_term_before_it_is_durable(replace: Replace) -> None:
    right = raft.reply_to_stale

    def reply_to_stale(state: CoreState, message: Any) -> bool:
        with_promises = Outbox.promise
        Outbox.promise = Outbox.send  # type: ignore[method-assign]
        try:
            return right(state, message)
        finally:
            Outbox.promise = with_promises  # type: ignore[method-assign]

    replace(raft, "reply_to_stale", reply_to_stale)


@mutant(34, "a member leads whose state machine is being restored", 500, "disks")
def _leads_while_it_restores(replace: Replace) -> None:
    could_lead = property(lambda self: self.journal.waited < self.settings.election_ticks)
    replace(CoreState, "_could_lead", could_lead)

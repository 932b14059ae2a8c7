"""Bugs to be planted: reads and leases."""

from __future__ import annotations

import dataclasses
from typing import Any

from holon_actors.distributed.consensus.core._progress import Progress
from holon_actors.distributed.consensus.core._reads import ReadIndexes
from holon_actors.distributed.consensus.core._replication import Replication
from holon_actors.distributed.consensus.member.tick_counter import TickCounter
from tests.distributed.consensus.cluster.planting import Replace, mutant

__all__: list[str] = []


@mutant(9, "reads are answered before an entry of the term is committed", 5_000)
def _reads_before_it_is_ready(replace: Replace) -> None:
    replace(ReadIndexes, "is_ready", lambda self, leader_state: True)


@mutant(10, "any answer to a heartbeat confirms the latest round", 10_000)
def _rounds_are_not_told_apart(replace: Replace) -> None:
    right = Replication.on_heartbeat_reply

    def on_heartbeat_reply(self: Replication, progress: Progress, message: Any) -> None:
        right(self, progress, message)
        assert self._state.leader_state is not None
        progress.round = self._state.leader_state.round

    replace(Replication, "on_heartbeat_reply", on_heartbeat_reply)


@mutant(10, "reads join a round that is on its way", 5_000)
def _reads_join_a_sent_round(replace: Replace) -> None:
    right = ReadIndexes._add

    def add(self: ReadIndexes, leader_state: Any, read: Any, lease: bool) -> None:
        if leader_state.rounds and self.is_ready(leader_state):
            leader_state.rounds[-1].reads.append(read)
            leader_state.reads += 1
        else:
            right(self, leader_state, read, lease)

    replace(ReadIndexes, "_add", add)


@mutant(11, "a lease holds while leadership is handed over", 5_000, "leases")
def _leases_hold_during_a_transfer(replace: Replace) -> None:
    right = ReadIndexes._holds_lease

    def holds_lease(self: ReadIndexes, leader_state: Any) -> bool:
        kept = leader_state.lease_void, leader_state.transfer
        leader_state.lease_void, leader_state.transfer = False, None
        holds = right(self, leader_state)
        leader_state.lease_void, leader_state.transfer = kept
        return holds

    replace(ReadIndexes, "_holds_lease", holds_lease)


@mutant(11, "a lease takes all clocks for equally fast", 500, "clocks")
def _leases_ignore_drift(replace: Replace) -> None:
    right = ReadIndexes._holds_lease

    def holds_lease(self: ReadIndexes, leader_state: Any) -> bool:
        kept = self._state.settings
        self._state.settings = dataclasses.replace(kept, lease_drift=0.0)
        holds = right(self, leader_state)
        self._state.settings = kept
        return holds

    replace(ReadIndexes, "_holds_lease", holds_lease)


@mutant(11, "a leader that was paused trusts its lease", 500, "late-ticks")
def _leases_last_through_pauses(replace: Replace) -> None:
    replace(TickCounter, "before_read", lambda self, now: 0)


@mutant(
    11,
    "a new leader counts its ticks from a late one on",
    test="member/test_tick_counter.py::"
    "test_a_leader_counts_all_time_since_any_of_its_ticks_whatever_was_late",
)
def _counts_ticks_from_a_late_one(replace: Replace) -> None:
    def count(self: TickCounter, now: float, rounding: float) -> int:
        missing = int((now - self._counted_to) / self._tick_s)
        missing = max(1, missing) if rounding else missing
        self._counted_to += missing * self._tick_s
        return missing

    replace(TickCounter, "_count", count)


@mutant(
    11,
    "a lease is from when the answers come",
    test="core/test_reads.py::test_a_lease_is_from_when_the_round_was_sent_and_not_from_its_answer",
)
def _leases_begin_with_the_answer(replace: Replace) -> None:
    right = ReadIndexes.confirm

    def confirm(self: ReadIndexes, leader_state: Any) -> None:
        before = leader_state.confirmed
        right(self, leader_state)
        if leader_state.confirmed > before:
            leader_state.lease_from = self._state.ticks

    replace(ReadIndexes, "confirm", confirm)

from __future__ import annotations

import asyncio
from dataclasses import replace
from itertools import count, islice
from typing import Any

import pytest

from holon_actors.distributed.consensus import RaftSettings
from holon_actors.distributed.consensus.apply.applier import Applier
from holon_actors.distributed.consensus.apply.entry_codec import (
    CommandPacker,
    command_entry,
    open_entry,
    read_entry,
)
from holon_actors.distributed.consensus.apply.outcomes import Refusal
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.entries import Entry
from holon_actors.distributed.consensus.core.reasons import LOST_LEADERSHIP
from holon_actors.distributed.consensus.member.apply_queue import ApplyQueue
from holon_actors.distributed.consensus.member.calls import LogCall, MemberCall
from holon_actors.distributed.consensus.member.pending_calls import PendingCalls
from holon_actors.distributed.consensus.wire.requests import Answers
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SMALL, Registers, SimGroup


class Reply:
    def __init__(self) -> None:
        self.sent: list[Any] = []

    def send(self, answers: Answers) -> None:
        self.sent += answers.outcomes


DATA = open_entry(10, 0.0)


def made() -> tuple[ApplyQueue, PendingCalls[MemberCall]]:
    waiting: PendingCalls[MemberCall] = PendingCalls()
    applier = Applier(Registers(), Configuration())
    return ApplyQueue(applier, waiting, lambda outcomes: Answers(outcomes, "", {}, 1)), waiting


def call_at(waiting: PendingCalls[MemberCall], index: int, term: int) -> Reply:
    reply = Reply()
    waiting.add(index * 100 + term, LogCall(reply, read_entry(DATA)))  # type: ignore[arg-type]
    waiting.placed(index * 100 + term, index, term)
    return reply


def test_only_the_call_whose_term_is_committed_has_happened() -> None:
    apply_queue, waiting = made()
    old, mine, later = (call_at(waiting, 1, term) for term in (1, 2, 3))
    apply_queue.add([Entry(1, 2, 0, DATA)])
    apply_queue.run(10)
    lost = [Refusal(LOST_LEADERSHIP, "", unknown=False)]
    assert (old.sent, mine.sent, later.sent) == (lost, [1], lost)


def test_a_slice_is_applied_and_the_rest_later() -> None:
    apply_queue, waiting = made()
    replies = [call_at(waiting, index, 1) for index in (1, 2, 3)]
    apply_queue.add(Entry(index, 1, 0, DATA) for index in (1, 2, 3))
    apply_queue.run(2)
    assert [reply.sent for reply in replies] == [[1], [2], []]
    assert apply_queue
    apply_queue.run(2)
    assert replies[2].sent == [3]
    assert not apply_queue


def test_it_counts_what_has_come_since_the_last_snapshot() -> None:
    apply_queue, _ = made()
    settings = RaftSettings(snapshot_entries=2, snapshot_bytes=10_000)
    apply_queue.add(Entry(index, 1, 0, DATA) for index in (1, 2))
    apply_queue.run(1)
    assert not apply_queue.grown(settings)
    apply_queue.run(1)
    assert apply_queue.grown(settings)
    assert RaftSettings().snapshot_bytes > apply_queue.size == 2 * len(DATA)
    apply_queue.snapshot_taken()
    assert not apply_queue.grown(settings)


def test_who_waits_is_answered_though_others_were_read_together() -> None:
    apply_queue, waiting = made()
    before = call_at(waiting, 30, 1)
    apply_queue.add(Entry(index, 1, 0, DATA) for index in range(1, 60))
    apply_queue.run(10)
    later = call_at(waiting, 20, 1)  # whose entry was read ahead meanwhile
    while apply_queue:
        apply_queue.run(10)
    assert (later.sent, before.sent) == ([20], [30])
    assert apply_queue.entries == 59
    assert apply_queue.size == 59 * len(DATA)


def test_a_slice_of_a_long_backlog_is_as_long_as_it_was_asked_for() -> None:
    apply_queue, _ = made()
    apply_queue.add(Entry(index, 1, 0, DATA) for index in range(1, 60))
    apply_queue.run(25)
    assert apply_queue.entries == 25


def test_entries_of_other_kinds_hold_up_no_long_backlog() -> None:
    apply_queue, _ = made()
    noops = {3, 40}
    apply_queue.add(
        Entry(index, 1, int(index in noops), b"" if index in noops else DATA)
        for index in range(1, 60)
    )
    apply_queue.run(100)
    assert apply_queue.entries == 59


@pytest.mark.parametrize("sizes", [[50], [1] * 40, [1, 9, 2] * 10])
@pytest.mark.parametrize("by_time", [False, True])
def test_a_slice_may_stop_within_an_entry(sizes: list[int], by_time: bool) -> None:
    machine, waiting, reply = Registers(), PendingCalls[MemberCall](), Reply()
    applier = Applier(machine, Configuration())
    apply_queue = ApplyQueue(applier, waiting, lambda outcomes: Answers(outcomes, "", {}, 1))
    datas, numbers = [DATA], count(1)
    for size in sizes:
        body = CommandPacker(10_000)
        for number in islice(numbers, size):
            body.add(number, ["append", "k", number])
        datas.append(command_entry(1, 1, 0.0, [], body.data()))
    waiting.add(1, LogCall(reply, read_entry(datas[-1])))  # type: ignore[arg-type]
    waiting.placed(1, len(datas), 1)
    apply_queue.add(Entry(index, 1, 0, data) for index, data in enumerate(datas, 1))
    while apply_queue:
        assert not reply.sent
        most = machine.applied + 4
        apply_queue.run(
            999 if by_time else 4, lambda most=most: by_time and machine.applied >= most
        )
        assert machine.applied <= most
    assert machine.items["k"] == list(range(1, sum(sizes) + 1))
    assert (len(reply.sent), apply_queue.entries) == (sizes[-1], len(datas))


@pytest.mark.slow
def test_snapshots_and_restarts_amid_large_entries_apply_each_command_once() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim, settings=replace(SMALL, snapshot_entries=2))
        async with group.client() as client:
            for name in "abc":
                puts = [client.propose(["put", "k", n], timeout=60.0) for n in range(100)]
                await asyncio.gather(*puts)
                assert group.groups[group.leader].status().snapshot_index
                sim.crash(name)
                sim.restart(name)
            assert await client.read("applied", timeout=60.0) == 300
            await eventually(lambda: group.alike, within=60.0)

    Simulation(1).run(scenario)

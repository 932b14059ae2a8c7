"""Whatever else goes wrong: while a majority keeps its folders nothing that was acknowledged is
lost, and who has lost its own is found out.
"""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from holon_actors.distributed.consensus import RaftError, RaftGroup
from holon_actors.testing import (
    FaultPlan,
    NotInTime,
    Simulation,
    check_linearizable,
    eventually,
    explore,
)
from tests.distributed.consensus.kit import SimGroup
from tests.distributed.consensus.test_simulated import RUNS, History, Logs, calm, serves, work
from tests.support.soak import SOAK, runs


async def scenario(sim: Simulation) -> None:
    group = SimGroup(sim, "abcde"[: 3 + 2 * sim.draw("five", 2)])
    history = History(sim)
    async with asyncio.timeout(900):
        try:
            await eventually(lambda: acquainted(group), within=60.0)
        except NotInTime:
            return  # a network for no group; and before that nobody could tell who had a log
        keep = list(group.members)
        lost = [keep.pop(sim.draw("whose", len(keep))) for _ in range((len(keep) - 1) // 2)]
        await asyncio.gather(
            lose(sim, group, lost), *(work(sim, group, history, name, 7) for name in ("p", "q"))
        )
        await calm(sim, "".join(group.members))
        await asyncio.sleep(1.0)  # until those are there that have just begun again
        await eventually(lambda: all(is_out(group, name) for name in lost), within=60.0)
        await replace(group, lost)
        await serves(sim, group, history)
    verdict = check_linearizable(history.operations, Logs())
    assert verdict, verdict.explanation


def acquainted(group: SimGroup) -> bool:
    states = [member._member_state for member in group.groups.values()]
    known = [
        len(member_state.log.established) for member_state in states if member_state is not None
    ]
    return known == [len(group.members) - 1] * len(group.members)


async def lose(sim: Simulation, group: SimGroup, names: list[str]) -> None:
    """Restart members one after the other, each with an empty folder."""
    for name in names:
        await asyncio.sleep(sim.draw("until it is lost", 8) * 0.5)
        if sim.nodes[name] != "crashed":
            sim.crash(name)
        group.folders[name] = f"another of {name}"
        await asyncio.sleep(sim.draw("until it is back", 8) * 0.5)
        sim.restart(name)


def is_out(group: SimGroup, name: str) -> bool:
    member_state = group.groups[name]._member_state
    return name in group.out or (
        member_state is not None and "has lost its log" in member_state.stopped
    )


async def replace(group: SimGroup, names: list[str]) -> None:
    """Remove members and add others, as the guide advises."""
    stays = next(member for name, member in group.groups.items() if name not in names)
    for old in names:
        new = f"{old}2"
        group.join(new)
        await eventually(partial(removed, stays, old), within=60.0)
        await eventually(partial(added, stays, new), within=60.0)


async def removed(member: RaftGroup, name: str) -> bool:
    """Remove a member. If the outcome of an attempt is unknown, check it before trying again."""
    try:
        if name in member.members:
            await member.remove(name, timeout=10.0)
    except RaftError:
        return False
    return True


async def added(member: RaftGroup, name: str) -> bool:
    try:
        if name not in member._started_state.configuration.voters:
            await member.add(name, f"sim://{name}", timeout=10.0)
    except RaftError:
        return False
    return True


async def replaced_at_once(sim: Simulation) -> None:
    group = SimGroup(sim)
    async with group.client() as client, asyncio.timeout(120):
        await client.propose(["put", "x", 1], timeout=30)
        await eventually(lambda: acquainted(group) and group.alike, within=60)
        leader = group.leader
        assert leader is not None
        old = next(name for name in group.members if name != leader)
        sim.crash(old)
        await client.propose(["put", "x", 2], timeout=30)
        await group.groups[leader].remove(old, timeout=30)
        group.folders[old] = f"another of {old}"
        group.joining.add(old)
        sim.restart(old)
        await asyncio.sleep(sim.draw("until it is added", 8) * 0.5)
        await group.groups[leader].add(old, f"sim://{old}", timeout=30)
        await eventually(lambda: group.alike, within=30)
        assert not group.out
        assert group.groups[old].status().refused == 0


@pytest.mark.slow
def test_a_dead_member_can_be_replaced_at_once_under_its_name() -> None:
    explore(replaced_at_once, seeds=runs(10, quick=1), shrink_s=0.0, check_determinism=SOAK > 0)


@pytest.mark.slow
@pytest.mark.parametrize("part", range(2 if SOAK else 1))
def test_who_has_lost_its_folder_is_found_out_and_nothing_else_is_lost(part: int) -> None:
    seeds = range(part * RUNS, (part + 1) * RUNS)
    explore(
        scenario, seeds=seeds, faults=FaultPlan.swarm(), shrink_s=0.0, check_determinism=SOAK > 0
    )

"""What a lost leader costs: the time from its crash to the next command's result.

Virtual time is exact, so it may decide here. The settings are the defaults.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from statistics import median

import pytest

from holon_actors.distributed.consensus import RaftClient, RaftGroup, RaftSettings
from holon_actors.testing import Simulation, eventually
from tests.distributed.consensus.kit import SimGroup
from tests.support.soak import SOAK, runs

SETTINGS = RaftSettings()
ELECTION_S = 2 * SETTINGS.election_s  # the longest that is ever drawn
PART = runs(50, quick=5)
# A client's system of its own has this.
HEARTBEAT_S = 0.5


async def cost(
    sim: Simulation, fault: Callable[[Simulation, str], None] = Simulation.crash
) -> float:
    """Seconds in which nothing could be committed, as a member or a client sees it."""
    group = SimGroup(sim, "abc", settings=SETTINGS)
    system = sim.node("client", heartbeat=HEARTBEAT_S)
    async with (
        asyncio.timeout(60),
        RaftClient(group.members, settings=SETTINGS, system=system) as client,
    ):
        await client.propose(["put", "x", 0], timeout=30)
        await asyncio.sleep(sim.draw("moment", 1_000) / 1_000)
        leader = group.leader
        assert leader is not None
        other = next(name for name in group.members if name != leader)
        caller: RaftClient | RaftGroup = client
        if sim.draw("member", 2):
            caller = group.groups[other]
        await caller.propose(["put", "x", 1], timeout=30)
        fault(sim, leader)
        crashed_at = sim.time()
        await caller.propose(["put", "x", 2], timeout=30)
        return sim.time() - crashed_at


@pytest.mark.slow
@pytest.mark.parametrize("part", range(4 if SOAK else 1))
def test_a_lost_leader_costs_less_than_two_election_timeouts(part: int) -> None:
    costs = {
        seed: Simulation(seed=seed).run(cost) for seed in range(part * PART, (part + 1) * PART)
    }
    worst = max(costs, key=costs.__getitem__)
    assert costs[worst] < 2 * ELECTION_S, f"seed {worst}"
    assert median(costs.values()) < ELECTION_S


@pytest.mark.parametrize("seed", range(runs(20, quick=4)))
def test_a_busy_leader_costs_no_more_than_a_lost_one(seed: int) -> None:
    assert Simulation(seed=seed).run(partial(cost, fault=Simulation.busy)) < 2 * ELECTION_S


@pytest.mark.slow
def test_a_member_that_was_busy_catches_up_without_a_backlog_of_messages() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim, "abc", settings=SETTINGS)
        async with group.client() as client:
            await client.propose(["put", "x", 0], timeout=30)
            leader = group.leader
            assert leader is not None
            follower = next(name for name in group.members if name != leader)
            sim.busy(follower)
            await asyncio.sleep(2)
            before = sim.network.statistics()[leader, follower].sent
            for value in range(10):
                await client.propose(["put", "x", value], timeout=1)
                await asyncio.sleep(1)
            assert sim.network.statistics()[leader, follower].sent - before < 5
            sim.resume(follower)
            await eventually(lambda: group.alike, within=2)
            assert group.leader == leader

    Simulation().run(scenario)

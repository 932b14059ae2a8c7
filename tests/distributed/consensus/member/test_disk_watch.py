"""Groups with a member whose disk hangs without an error."""

from __future__ import annotations

import asyncio
import logging
from types import SimpleNamespace
from typing import Any

import pytest

from holon_actors.distributed.consensus import OutcomeUnknown, RaftClient
from holon_actors.distributed.consensus.member.member import DiskWatch
from holon_actors.distributed.consensus.member.pending_calls import PendingCalls
from holon_actors.testing import DiskProfile, Simulation, eventually
from holon_actors.testing.delays import Constant
from tests.distributed.consensus.kit import SMALL, SimGroup, with_core
from tests.support.soak import SOAK, runs

ELECTION_S = SMALL.election_s


async def led(sim: Simulation, client: RaftClient, group: SimGroup) -> str:
    await client.propose(["put", "x", 0], timeout=30)
    await eventually(lambda: group.alike, within=30)
    assert group.leader is not None
    return group.leader


@pytest.mark.parametrize("seed", range(runs(10, quick=1)))
def test_clients_go_on_with_the_others_when_the_disk_of_the_leader_hangs(seed: int) -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim, settings=with_core(SMALL, lease_reads=True))
        async with group.client() as client, asyncio.timeout(200):
            leader = await led(sim, client, group)
            disk = sim.disk(leader)
            working, disk.profile = disk.profile, DiskProfile(sync=Constant(60.0 if SOAK else 15.0))
            began = sim.time()
            calls = [client.propose(["append", "log", n], timeout=30) for n in range(20)]
            await asyncio.gather(*calls, client.read("x", timeout=30, lease=True))
            assert sim.time() - began < 5 * ELECTION_S
            assert group.leader != leader
            assert sorted(await client.read("log", timeout=1)) == [*range(20)]
            status = group.groups[leader].status()
            assert (status.role, status.waiting) == ("follower", 0)
            await asyncio.sleep(30 if SOAK else 5)
            assert group.leader != leader
            disk.profile = working
            await asyncio.sleep(30 if SOAK else 5)
            await eventually(lambda: group.alike, within=30)

    Simulation(seed=seed).run(scenario)


def test_a_slow_disk_deposes_nobody() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim)
        async with group.client() as client, asyncio.timeout(200):
            leader = await led(sim, client, group)
            term = group.groups[leader].status().term
            sim.disk(leader).profile = DiskProfile(sync=Constant(1.5 * ELECTION_S))
            for number in range(10):
                await client.propose(["put", "x", number], timeout=30)
            assert group.groups[leader].status().term == term
            assert group.leader == leader

    Simulation(seed=1).run(scenario)


def test_a_client_of_a_follower_whose_disk_hangs_goes_on_with_the_others() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim)
        async with group.client() as client, asyncio.timeout(200):
            leader = await led(sim, client, group)
            follower = next(name for name in group.members if name != leader)
            sim.disk(follower).profile = DiskProfile(sync=Constant(1_000.0))
            await client.propose(["put", "x", 1], timeout=30)
            await asyncio.sleep(3 * ELECTION_S)
            member = group.groups[follower]
            assert await member.propose(["append", "y", 1], timeout=10) == [1]
            assert await member.read("y", timeout=10) == [1]
            sim.crash(leader)
            await client.propose(["put", "x", 2], timeout=1.0)

    with pytest.raises(OutcomeUnknown):  # the disks of two of three do not answer
        Simulation(seed=1).run(scenario)


def test_a_sole_member_waits_for_its_disk_and_goes_on_reading() -> None:
    async def scenario(sim: Simulation) -> None:
        group = SimGroup(sim, "a")
        async with group.client() as client, asyncio.timeout(200):
            await led(sim, client, group)
            disk = sim.disk("a")
            working, disk.profile = disk.profile, DiskProfile(sync=Constant(60.0 if SOAK else 15.0))
            writing = asyncio.ensure_future(client.propose(["append", "y", 1], timeout=100))
            await asyncio.sleep(10)
            disk.profile = working
            assert group.leader == "a"
            assert await client.read("x", timeout=1) == 0
            assert await writing == [1]

    Simulation(seed=1).run(scenario)


def test_the_log_says_once_that_the_disk_hangs_and_once_that_it_answers(
    caplog: pytest.LogCaptureFixture,
) -> None:
    core = SimpleNamespace(disk_waited=0, disk_hangs=False)
    member_state: Any = SimpleNamespace(core=core, settings=SMALL, leads=True)
    reads: Any = None
    log = logging.LoggerAdapter(logging.getLogger(__name__))
    watch = DiskWatch(member_state, PendingCalls(), reads, log)
    for core.disk_waited in (0, 19, 20, 21, 90, 0, 1):
        watch.tick()
    assert caplog.messages == [
        "its disk has stored nothing for 2.0 s",
        "its disk is storing records again",
    ]

"""Coordinators that hold their jobs in a Raft group, on virtual time."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import ActorSystem, ConfigError, OutcomeUnknown, flow
from holon_actors.distributed import (
    Consensus,
    Coordinator,
    CoordinatorClient,
    CoordinatorUnreachable,
)
from holon_actors.distributed.consensus import RaftGroup
from holon_actors.testing import Simulation, eventually
from tests.distributed.kit import working

NAMES = ["c1", "c2", "c3"]
MEMBERS = [f"sim://{name}?peer={name}" for name in NAMES]


@flow
async def slow(x: int) -> int:
    await asyncio.sleep(1.0)
    return 2 * x


class Coordinators:
    """Three coordinators with a worker."""

    def __init__(self, sim: Simulation, served: Any = slow, slots: int = 2) -> None:
        self.sim = sim
        self.running: dict[str, Coordinator] = {}
        self.renewed: set[str] = set()  # that have begun anew with an empty disk
        sim.node("w1", start=working([served], slots))
        for name in NAMES:
            sim.node(name, start=self._start)

    async def _start(self, system: ActorSystem) -> None:
        name = system.name
        is_new = name in self.renewed
        disk = self.sim.disk(f"another of {name}" if is_new else name).reopen()
        consensus = Consensus(members=MEMBERS, disk=disk, join=is_new)
        coordinator = Coordinator(["sim://w1"], consensus=consensus, system=system)
        self.running[name] = coordinator
        await coordinator.start()

    def group(self, name: str) -> RaftGroup:
        store: Any = self.running[name]._replicated
        group: RaftGroup = store._group
        return group

    @property
    def leader(self) -> str | None:
        """The coordinator that leads, if those that are up agree."""
        up = [name for name in NAMES if self.sim.nodes[name] == "up"]
        if any(self.running[name]._replicated is None for name in up):
            return None
        try:
            leaders = {self.group(name).leader for name in up}
        except ConfigError:  # one has not started
            return None
        return leaders.pop() if len(leaders) == 1 else None


def test_an_accepted_job_outlives_its_leader_and_a_time_without_majority() -> None:
    async def scenario(sim: Simulation) -> None:
        coordinators = Coordinators(sim)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            job = await client.submit(slow, 4)
            leader = coordinators.leader
            assert leader is not None
            others = [name for name in NAMES if name != leader]
            for name in others:
                sim.crash(name)
            await asyncio.sleep(15.0)
            assert job.status == "running"
            sim.crash(leader)
            for name in others:
                sim.restart(name)
            assert await job == 8

    Simulation(1).run(scenario)


@pytest.mark.parametrize("by_name", [False, True])  # the client does not know the flow then
def test_a_task_that_may_run_once_only_does_so_when_its_coordinator_dies(by_name: bool) -> None:
    ran: list[int] = []

    @flow(idempotent=False)
    async def charge(cents: int) -> int:
        ran.append(cents)
        await asyncio.sleep(5.0)
        return cents

    async def scenario(sim: Simulation) -> None:
        ran.clear()
        coordinators = Coordinators(sim, charge, slots=1)
        called: Any = "charge" if by_name else charge
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            begun = await client.submit(charge, 1)
            waits = await client.submit(charge, 2)
            needs_client = asyncio.create_task(client.execute(called, 3))
            await asyncio.sleep(1.0)
            assert ran == [1]
            sim.crash(coordinators.leader or "")
            with pytest.raises(OutcomeUnknown, match="charge"):
                await begun
            with pytest.raises(OutcomeUnknown, match="charge"):
                await needs_client
            assert await waits == 2
            assert ran == [1, 2]

    Simulation(1).run(scenario)


def test_a_coordinator_that_has_lost_its_folder_is_replaced() -> None:
    async def scenario(sim: Simulation) -> None:
        coordinators = Coordinators(sim)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            assert await (await client.submit(slow, 1)) == 2
            sim.crash("c2")
            await eventually(lambda: coordinators.leader, within=30)
            stays = coordinators.group(coordinators.leader or "")
            await stays.remove("c2")
            coordinators.renewed.add("c2")
            sim.restart("c2")
            await stays.add("c2", MEMBERS[1])
            sim.crash(stays.node_id)  # the new one is needed for a majority
            assert await (await client.submit(slow, 4)) == 8

    Simulation(1).run(scenario)


def test_a_client_says_so_when_all_coordinators_are_gone() -> None:
    async def scenario(sim: Simulation) -> None:
        Coordinators(sim)
        async with CoordinatorClient(MEMBERS, system=sim.node("client")) as client:
            assert await client.execute(slow, 1) == 2
            for name in NAMES:
                sim.crash(name)
            await asyncio.sleep(10.0)
            with pytest.raises(CoordinatorUnreachable, match="sim://c1"):
                await client.execute(slow, 1)

    Simulation(1).run(scenario)


def test_a_coordinator_has_to_be_among_the_members() -> None:
    async def scenario(sim: Simulation) -> None:
        consensus = Consensus(members=MEMBERS, disk=sim.disk("c4"))
        coordinator = Coordinator(consensus=consensus, system=sim.node("c4"))
        with pytest.raises(ConfigError, match="sim://c4 is not among sim://c1"):
            await coordinator.start()
        await coordinator.stop()

    Simulation(1).run(scenario)

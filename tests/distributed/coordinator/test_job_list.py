"""The list of jobs while a Raft group stores their changes."""

from __future__ import annotations

import asyncio

from holon_actors import flow
from holon_actors.distributed import Consensus, Coordinator
from holon_actors.testing import Constant, FaultPlan, Simulation
from tests.distributed.kit import working


@flow
async def double(x: int) -> int:
    await asyncio.sleep(0.05)
    return 2 * x


def test_an_accepted_job_is_in_every_list_once_also_while_its_end_is_being_stored():
    async def scenario(sim):
        sim.node("w", start=working([double]))
        system = sim.node("c")
        consensus = Consensus(members=["sim://c?peer=c"], disk=sim.disk("c"))
        async with Coordinator(["sim://w"], consensus=consensus, system=system) as coordinator:
            job = await coordinator.submit(double, 4)
            seen = []
            while ["done"] not in seen:
                seen.append([each.status for each in await coordinator.jobs()])
                await asyncio.sleep(0.005)
            assert {*map(tuple, seen)} == {("running",), ("done",)}
            assert await job == 8

    Simulation(1, faults=FaultPlan(disk_sync=Constant(0.05))).run(scenario)

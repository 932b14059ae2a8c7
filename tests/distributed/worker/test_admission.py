"""A worker that joins is ready while a coordinator has it, and otherwise says why not."""

from __future__ import annotations

import asyncio
from typing import Any

from holon_actors import Engine, flow
from holon_actors.distributed import Coordinator, Worker
from holon_actors.distributed.coordinator.coordinator_actor import Lead
from holon_actors.testing import Simulation

SETTLE_S = 20.0  # of the simulation


@flow
async def double(number: int) -> int:
    return 2 * number


def worker_on(system: Any, *join: str) -> Worker:
    return Worker(flows=[double], join=join, engine=Engine(system=system), system=system)


def test_a_worker_starts_without_its_coordinator_and_is_ready_while_that_runs() -> None:
    async def run(sim: Simulation) -> None:
        system: Any = sim.node("boss")
        async with worker_on(sim.node("worker"), "sim://boss") as worker:
            for _ in range(2):
                await asyncio.sleep(SETTLE_S)
                assert not worker.ready
                assert "accepted this worker: sim://boss: no" in str(worker.why_not_ready)
                async with Coordinator(system=system) as coordinator:
                    await asyncio.sleep(SETTLE_S)
                    assert worker.ready
                    assert await coordinator.execute(double, 2) == 4
        assert worker.why_not_ready == "draining"

    Simulation(1).run(run)


def test_one_coordinator_is_enough_even_if_it_does_not_lead() -> None:
    async def run(sim: Simulation) -> None:
        system: Any = sim.node("follower")
        sim.node("other")
        async with Coordinator(system=system) as follower:
            follower._actor.tell(Lead(None))
            async with worker_on(sim.node("worker"), "sim://other", "sim://follower") as worker:
                await asyncio.sleep(SETTLE_S)
                assert worker.ready

    Simulation(1).run(run)


def test_a_node_that_is_no_coordinator_never_makes_a_worker_ready() -> None:
    async def run(sim: Simulation) -> None:
        sim.node("other")
        async with worker_on(sim.node("worker"), "sim://other") as worker:
            for _ in range(500):
                await asyncio.sleep(0.002)
                assert not worker.ready

    Simulation(1).run(run)


def test_a_worker_that_waits_to_be_dialled_is_ready_at_once() -> None:
    async def run(sim: Simulation) -> None:
        worker = worker_on(sim.node("worker"))
        assert worker.why_not_ready == "starting"
        async with worker:
            assert worker.ready

    Simulation(1).run(run)

"""A cluster in a simulation: workers at the nodes `w1`, `w2` ..., a coordinator at `client`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from holon_actors import ActorSystem, Engine
from holon_actors.distributed import Coordinator, SchedulingSettings, Worker
from holon_actors.runtime.nesting import current_execution
from holon_actors.testing import Simulation

__all__ = ["Scenario", "run_cluster", "this_worker", "working"]

Scenario = Callable[[Simulation, Coordinator], Awaitable[None]]


def working(
    flows: Sequence[Any], slots: int = 2, **options: Any
) -> Callable[[ActorSystem], Awaitable[None]]:
    """Return what a node does that is a worker. `options` are those of `Worker`."""

    async def work(system: ActorSystem) -> None:
        engine = Engine(max_concurrency=slots, system=system, name=system.name)
        worker = Worker(
            flows=flows,
            max_concurrency=slots,
            engine=engine,
            name=system.name,
            system=system,
            **options,
        )
        await worker.start()

    return work


def this_worker() -> str:
    """Return the name of the worker that runs the calling task."""
    return current_execution.get().host.name


def run_cluster(
    scenario: Scenario,
    flows: Sequence[Any],
    *,
    workers: int = 2,
    slots: int = 2,
    seed: int = 1,
    settings: SchedulingSettings | None = None,
) -> None:
    """Run a scenario with workers that have these flows."""

    async def run(sim: Simulation) -> None:
        names = [f"w{number}" for number in range(1, workers + 1)]
        for name in names:
            sim.node(name, start=working(flows, slots))
        system: Any = sim.node("client")
        urls = [f"sim://{name}" for name in names]
        async with Coordinator(urls, system=system, settings=settings) as coordinator:
            await asyncio.sleep(0.1)  # of the simulation: all workers have started
            await scenario(sim, coordinator)

    Simulation(seed).run(run)

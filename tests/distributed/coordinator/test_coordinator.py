"""What a coordinator does for those who operate it, in a simulation."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import Engine, flow
from holon_actors.distributed import Coordinator, JobNotFound, Progress, Worker
from holon_actors.distributed.scheduling import SchedulingSettings
from holon_actors.distributed.worker.batch_runner import BatchRunner
from holon_actors.serving import ServerDraining
from holon_actors.testing import Simulation, eventually
from tests.distributed.kit import run_cluster


@flow
async def nap(seconds: float) -> float:
    await asyncio.sleep(seconds)
    return seconds


@flow
async def total(numbers: list[int]) -> int:
    await asyncio.sleep(0.1)
    return sum(numbers)


def test_a_drain_waits_for_jobs_under_way_and_refuses_new_ones() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        assert coordinator.ready
        job = await coordinator.submit(nap, 5.0)
        async with asyncio.TaskGroup() as tasks:
            draining = tasks.create_task(coordinator.drain(60.0))
            await asyncio.sleep(1.0)
            assert not coordinator.ready
            with pytest.raises(ServerDraining):
                await coordinator.execute(nap, 0.0)
            assert job.status == "running"
        assert draining.result() == 0
        assert await job == 5.0

    run_cluster(scenario, [nap])


def test_a_drain_returns_the_number_of_jobs_that_are_not_done() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        await coordinator.submit(nap, 3_600.0)
        assert await coordinator.drain(10.0) == 1

    run_cluster(scenario, [nap])


def test_metrics_count_tasks_that_wait_and_those_under_way() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        for _ in range(7):
            await coordinator.submit(nap, 60.0)
        lines = coordinator.metrics().splitlines()
        for line in (
            *("holon_workers 2", "holon_worker_slots 4", "holon_jobs_under_way 7"),
            *("holon_tasks_waiting 3", "holon_tasks_under_way 4"),
        ):
            assert line in lines

    run_cluster(scenario, [nap])


@pytest.mark.slow
def test_progress_is_told_until_all_tasks_are_done() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        told: list[Progress] = []
        data = list(range(1_000))
        options = {"partition": "numbers", "reduce": sum, "progress": told.append}
        assert await coordinator.execute(total, data, **options) == sum(data)
        done = [each.done for each in told]
        assert done == sorted(done)
        assert 0 < done[0] < done[-1]
        assert told[-1] == Progress(1_000, 1_000)

    run_cluster(scenario, [total])


def test_a_job_is_cancelled_by_its_id_and_only_while_it_runs() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        await coordinator.submit(nap, 3_600.0, id="long")
        assert (await coordinator.cancel("long")).status == "cancelled"
        assert await coordinator.submit(nap, 0.0, id="short")
        assert await coordinator.job("short") == 0.0
        assert (await coordinator.cancel("short")).status == "done"
        with pytest.raises(JobNotFound):
            await coordinator.cancel("unknown")

    run_cluster(scenario, [nap])


def test_a_late_answer_of_an_old_epoch_is_not_taken_for_that_of_another_task() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        assert await coordinator.execute(nap, 0.0) == 0.0
        both = asyncio.gather(coordinator.execute(nap, 0.1), coordinator.execute(nap, 5.0))
        await asyncio.sleep(0.05)
        sim.network.hold("w1", "client", one_way=True)
        await asyncio.sleep(0.1)  # the first answer is on its way
        coordinator._lead(None)
        coordinator._lead(2)
        await asyncio.sleep(0.05)
        sim.network.release("w1", "client", one_way=True)
        assert await both == [0.1, 5.0]

    run_cluster(scenario, [nap], workers=1)


@pytest.mark.slow
def test_no_element_counts_twice_when_the_copy_of_a_slow_slice_is_cut_anew() -> None:
    data = list(range(20_000))

    @flow
    async def slow_at_the_end(numbers: list[int]) -> int:
        await asyncio.sleep(20.0 if data[-1] in numbers else 0.0001 * len(numbers))
        return sum(numbers)

    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(slow_at_the_end, data, partition="numbers", reduce=sum)
        assert coordinator._runner is not None
        assignments = coordinator._runner.scheduler.assignments
        copies = await eventually(lambda: [x for x in assignments.values() if x.is_copy], within=10)
        sim.crash(copies[0].worker.name)
        assert await job == sum(data)

    settings = SchedulingSettings(straggler_factor=3)
    run_cluster(scenario, [slow_at_the_end], workers=3, settings=settings)


def test_the_tasks_of_a_worker_whose_actor_restarts_run_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def fail_once(_runner: Any) -> None:
        monkeypatch.undo()
        raise RuntimeError("a bug")

    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        running = await coordinator.submit(nap, 5.0)
        await asyncio.sleep(1.0)
        monkeypatch.setattr(BatchRunner, "start", fail_once)
        async with asyncio.timeout(60.0):
            assert await asyncio.gather(running, coordinator.execute(nap, 1.0)) == [5.0, 1.0]

    run_cluster(scenario, [nap], workers=1)


def test_a_task_that_is_sent_to_a_worker_as_it_ends_goes_to_another_one() -> None:
    @flow(idempotent=False)
    async def charge(cents: int) -> int:
        return cents

    async def scenario(sim: Simulation) -> None:
        nodes = [sim.node(name, heartbeat=5.0) for name in ("w1", "w2", "client")]
        leaving, staying = (
            Worker(flows=[charge], name=node.name, system=node, engine=Engine(system=node))
            for node in nodes[:2]
        )
        await leaving.start()
        made = Coordinator(["sim://w1", "sim://w2"], strategy="round-robin", system=nodes[2])
        async with staying, made as coordinator:
            await asyncio.sleep(1.0)
            sim.network.clog("w1", "client", 2.0, one_way=True)
            stopping = asyncio.create_task(leaving.stop())
            await asyncio.sleep(1.0)
            calls = [coordinator.execute(charge, cents) for cents in range(4)]
            assert await asyncio.gather(*calls) == [0, 1, 2, 3]
            await stopping

    Simulation(1).run(scenario)

"""Large results stay at their worker until a client reads them."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import ActorSystem, flow
from holon_actors.distributed import (
    Consensus,
    Coordinator,
    CoordinatorClient,
    JobNotFound,
    SchedulingSettings,
    Worker,
)
from holon_actors.distributed.kept import KeptResults, ReadKept
from holon_actors.distributed.packed import pack
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster, working

runs: list[int] = []


@flow
async def blob(size: int) -> bytes:
    runs.append(size)
    return bytes(size)


@flow
async def stretch(data: list[int]) -> list[str]:
    runs.append(len(data))
    await asyncio.sleep(0.01 * len(data))
    return [f"{x}" * 20_000 for x in data]


FLOWS = [blob, stretch]
LARGE = 5_000_000


@pytest.fixture(autouse=True)
def _no_runs() -> None:
    runs.clear()


def stored_bytes(coordinator: Coordinator) -> int:
    """Return the size of the results that the coordinator has itself."""
    jobs = coordinator._store.table.jobs.values()
    return sum(len(each.results.content) for job in jobs for each in job.results if each.results)


def test_a_large_result_is_read_from_its_worker_by_any_client() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(blob, LARGE)
        assert len(await job) == LARGE
        system: Any = sim.node("other")
        async with CoordinatorClient("sim://client", system=system) as client:
            assert len(await client.job(job.id)) == LARGE
        assert runs == [LARGE]
        assert stored_bytes(coordinator) == 0

    run_cluster(scenario, FLOWS)


def test_a_task_runs_again_if_its_result_died_with_the_worker() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(blob, LARGE)
        await asyncio.sleep(5.0)
        assert (await coordinator.describe(job.id)).info.status == "done"
        sim.crash("w1")
        sim.restart("w1")
        first, second = await asyncio.gather(job, coordinator.job(job.id))
        assert len(first) == len(second) == LARGE
        assert runs == [LARGE, LARGE]
        assert (await coordinator.describe(job.id)).info.status == "done"

    run_cluster(scenario, FLOWS, workers=1)


@pytest.mark.slow
def test_only_the_lost_slices_run_again() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(stretch, list(range(400)), partition="data")
        await asyncio.sleep(60.0)
        before = sum(runs)
        sim.crash("w2")
        assert await job == [f"{x}" * 20_000 for x in range(400)]
        assert before == 400
        assert 400 < sum(runs) < 800

    run_cluster(scenario, FLOWS)


def test_a_client_that_knows_the_slices_of_before_a_loss_reads_those_of_after_it() -> None:
    @flow
    async def large_at_first(data: list[int]) -> list[str]:
        return [f"{x}" * (1 if x else 300_000) for x in data]

    expected = ["0" * 300_000, *map(str, range(1, 400))]

    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(large_at_first, list(range(400)), partition="data")
        await asyncio.sleep(60.0)
        for name in ("w1", "w2"):
            sim.crash(name)
        sim.restart("w1")
        async with CoordinatorClient("sim://client", system=sim.node("other")) as client:
            assert await client.job(job.id) == expected
        assert await job == expected

    run_cluster(scenario, [large_at_first])


def test_a_read_goes_on_when_its_coordinator_steps_down_meanwhile() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(blob, LARGE)
        await asyncio.sleep(5.0)
        sim.network.clog("w1", "client", 0.3, one_way=True)
        reading = asyncio.ensure_future(job)
        await asyncio.sleep(0.1)
        coordinator._lead(None)
        coordinator._lead(2)
        async with asyncio.timeout(10.0):
            assert len(await reading) == LARGE

    run_cluster(scenario, FLOWS, workers=1)


@pytest.mark.slow
def test_a_result_that_no_raft_group_would_take_is_read_after_a_change_of_leader() -> None:
    coordinators = [f"sim://{name}?peer={name}" for name in ("c1", "c2", "c3")]

    async def run(sim: Simulation) -> None:
        async def coordinate(system: ActorSystem) -> None:
            consensus = Consensus(members=coordinators, disk=sim.disk(system.name))
            await Coordinator(["sim://w1"], consensus=consensus, system=system).start()

        sim.node("w1", start=working(FLOWS))
        for name in ("c1", "c2", "c3"):
            sim.node(name, start=coordinate)
        system: Any = sim.node("client")
        async with CoordinatorClient(coordinators, system=system) as client:
            job = await client.submit(blob, LARGE)
            assert len(await job) == LARGE
            leader = client._contact.leader
            assert leader is not None
            sim.crash(leader.address.system)
        system = sim.node("other")
        async with CoordinatorClient(coordinators, system=system) as client:
            assert len(await client.job(job.id)) == LARGE
        assert runs == [LARGE]

    Simulation(1).run(run)


def test_workers_forget_a_result_with_its_job() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(blob, LARGE)
        await asyncio.sleep(30.0)
        with pytest.raises(JobNotFound):
            await job

    run_cluster(scenario, FLOWS, settings=SchedulingSettings(keep=10.0))


def test_the_oldest_results_give_way() -> None:
    kept = KeptResults(bytes_max=2_500)
    for key in ("a", "b", "c"):
        kept.keep(key, pack("x" * 1_000))
    assert kept.get("a") is None
    assert kept.get("b") is not None
    kept.drop(["b", "unknown"])
    kept.keep("d", pack("x" * 1_000))
    assert kept.get("b") is None
    assert kept.get("c") is not None


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("delay_s", [0.0, 0.002, 0.5, 2.0])
def test_results_that_are_found_lost_while_their_job_runs_again_are_made_too(
    delay_s: float,
) -> None:
    expected = [f"{x}" * 20_000 for x in range(400)]

    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(stretch, list(range(400)), partition="data")
        await asyncio.sleep(60.0)
        stored = coordinator._store.table.jobs[job.id].results
        parts = {
            each.worker: ReadKept(job.id, each.start, each.stop) for each in stored if each.kept
        }
        for name in ("w1", "w2"):
            sim.crash(name)
            sim.restart(name)
        await asyncio.sleep(10.0)
        assert await coordinator._contact.ask(parts["w1"]) is None  # as two clients ask
        await asyncio.sleep(delay_s)
        assert await coordinator._contact.ask(parts["w2"]) is None
        result = await job
        assert len(result) == len(expected)
        assert result == expected

    run_cluster(scenario, FLOWS)


@flow
async def thumbnail(image: bytes) -> bytes:
    runs.append(len(image))
    return image[:300_000]


def input_bytes(coordinator: Coordinator) -> int:
    return sum(job.input_bytes() for job in coordinator._store.table.jobs.values())


@pytest.mark.parametrize("is_read", [True, False])
def test_only_the_inputs_of_results_that_were_read_are_limited(is_read: bool) -> None:
    async def scenario(sim: Simulation) -> None:
        settings = SchedulingSettings(keep_bytes_max=1_000_000)
        hub: Any = sim.node("hub")
        async with Coordinator(system=hub, settings=settings) as coordinator:
            async with Worker(flows=[thumbnail], join=["sim://hub"], system=sim.node("old")):
                ids = [(await coordinator.submit(thumbnail, bytes(400_000))).id for _ in range(5)]
                await asyncio.sleep(5.0)
                if is_read:
                    for job_id in ids * 2:
                        assert len(await coordinator.job(job_id)) == 300_000
                assert input_bytes(coordinator) // 400_000 == (2 if is_read else 5)
            async with Worker(flows=[thumbnail], join=["sim://hub"], system=sim.node("new")):
                assert len(await coordinator.job(ids[-1])) == 300_000
                if is_read:
                    with pytest.raises(JobNotFound):
                        await coordinator.job(ids[0])
                else:
                    assert len(await coordinator.job(ids[0])) == 300_000

    Simulation().run(scenario)


def test_a_finished_job_drops_the_arguments_that_its_tasks_share() -> None:
    @flow
    async def count(data: list[int], model: bytes) -> list[int]:
        return [len(model)] * len(data)

    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        arguments = {"data": [1, 2], "model": bytes(100_000)}
        assert await (await coordinator.submit(count, arguments, partition="data")) == [100_000] * 2
        assert input_bytes(coordinator) == 0

    run_cluster(scenario, [count])

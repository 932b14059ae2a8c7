"""A worker whose network stalls is no worker that has crashed."""

import asyncio

import pytest

from holon_actors import OutcomeUnknown, flow
from holon_actors.distributed import Coordinator, PoisonTask, SchedulingSettings
from holon_actors.distributed.reports import DescribeWorkers
from holon_actors.testing import Simulation, eventually
from tests.distributed.kit import run_cluster, this_worker, working

pytestmark = pytest.mark.slow

ONE_DEATH = SchedulingSettings(poison_threshold=1)
starts = []
cancellations = []


@pytest.fixture(autouse=True)
def _no_runs_yet():
    starts.clear()
    cancellations.clear()


@flow
async def train(seconds: float) -> str:
    worker = this_worker()
    starts.append(worker)
    try:
        await asyncio.sleep(seconds)
    except asyncio.CancelledError:
        cancellations.append(worker)
        raise
    return worker


train_once = flow(train, name="train_once", idempotent=False)


async def stall(sim, worker, seconds):
    sim.network.isolate(worker)
    await asyncio.sleep(seconds)
    sim.network.heal()


async def running(cluster, seconds, function=train, **options):
    job = await cluster.submit(function, seconds, **options)
    await eventually(lambda: starts)
    return job


@pytest.mark.parametrize("fault", ["cut", "pause", "deaf", "mute"])
@pytest.mark.parametrize("dialler", ["worker", "coordinator"])
def test_a_task_runs_once_through_any_number_of_stalls(dialler, fault):
    async def scenario(sim):
        join, workers = (["sim://app"], []) if dialler == "worker" else ([], ["sim://w1"])
        sim.node("w1", start=working([train], join=join))
        async with Coordinator(workers, system=sim.node("app"), settings=ONE_DEATH) as cluster:
            job = await running(cluster, 35)
            for _ in range(4):
                if fault == "pause":
                    sim.pause("w1")
                    asyncio.get_running_loop().call_later(3, sim.resume, "w1")
                else:
                    pair = ("app", "w1") if fault == "deaf" else ("w1", "app")
                    sim.network.cut(*pair, one_way=fault != "cut")
                await asyncio.sleep(3)
                sim.network.heal()
                await asyncio.sleep(5)
            assert await job == "w1"
            assert starts == ["w1"]

    Simulation(1).run(scenario)


@pytest.mark.parametrize("task_s", [0.5, 1.6, 5])
def test_a_result_from_within_a_stall_counts(task_s):
    async def scenario(sim, cluster):
        job = await running(cluster, task_s)
        await stall(sim, "w1", 10)
        assert await job == "w1"
        assert starts == ["w1"]

    run_cluster(scenario, [train], workers=1)


def test_a_kept_task_keeps_its_slot():
    async def scenario(sim, cluster):
        first = await running(cluster, 20)
        second = await cluster.submit(train, 1)
        await stall(sim, "w1", 3)
        await asyncio.sleep(10)
        assert [
            worker.batches
            for worker in await sim.node("client")
            .lookup("/user/coordinator")
            .ask(DescribeWorkers())
        ] == [1]
        await asyncio.gather(first, second)
        assert starts == ["w1", "w1"]

    run_cluster(scenario, [train], workers=1, slots=1)


def test_a_copy_starts_at_once_and_is_cancelled_when_the_first_run_wins():
    async def scenario(sim, cluster):
        job = await running(cluster, 20)
        await stall(sim, starts[0], 2)
        first, copy = starts
        assert await job == first
        await eventually(lambda: cancellations == [copy], within=1)

    run_cluster(scenario, [train])


def test_a_worker_that_returns_to_a_cancelled_job_stops_its_task():
    async def scenario(sim, cluster):
        job = await running(cluster, 100)
        sim.network.isolate("w1")
        await asyncio.sleep(3)
        await job.cancel()
        sim.network.heal()
        await eventually(lambda: cancellations == ["w1"], within=5)

    run_cluster(scenario, [train], workers=1)


def test_both_sides_give_up_after_thirty_seconds():
    async def scenario(sim, cluster):
        job = await running(cluster, 100)
        sim.network.isolate("w1")
        await asyncio.sleep(30)
        assert (job.status, cancellations) == ("running", [])
        await asyncio.sleep(3)
        assert (job.status, cancellations) == ("failed", ["w1"])
        with pytest.raises(PoisonTask):
            await job

    run_cluster(scenario, [train], workers=1, settings=ONE_DEATH)


def test_a_crash_counts_at_once():
    async def scenario(sim, cluster):
        job = await running(cluster, 100)
        sim.crash("w1")
        with pytest.raises(PoisonTask):
            await asyncio.wait_for(job, 2)

    run_cluster(scenario, [train], workers=1, settings=ONE_DEATH)


def test_a_new_process_under_the_same_name_takes_no_loss_back():
    async def scenario(sim, cluster):
        job = await running(cluster, 100)
        sim.network.isolate("w1")
        sim.crash("w1")
        await stall(sim, "w1", 3)
        sim.restart("w1")
        with pytest.raises(PoisonTask):
            await job

    run_cluster(scenario, [train], workers=1, settings=ONE_DEATH)


def test_a_crash_counts_as_soon_as_a_new_worker_listens_at_the_same_address():
    async def scenario(sim):
        sim.node("w1", start=working([train], join=[]))
        async with Coordinator(["sim://w1"], system=sim.node("app"), settings=ONE_DEATH) as cluster:
            job = await running(cluster, 100)
            sim.crash("w1")
            sim.restart("w1")
            with pytest.raises(PoisonTask):
                await asyncio.wait_for(job, 5)

    Simulation(1).run(scenario)


def test_a_task_that_may_run_only_once_is_cancelled_and_its_outcome_is_unknown():
    async def scenario(sim, cluster):
        job = await running(cluster, 100, train_once)
        await stall(sim, "w1", 2)
        assert cancellations == ["w1"]
        with pytest.raises(OutcomeUnknown):
            await job

    run_cluster(scenario, [train_once], workers=1)


def test_a_task_with_a_hash_key_starts_again_but_is_no_poison():
    async def scenario(sim, cluster):
        job = await running(cluster, 10, hash_key="model")
        await stall(sim, "w1", 2)
        assert cancellations == ["w1"]
        assert await job == "w1"

    run_cluster(scenario, [train], workers=1, settings=ONE_DEATH)


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_the_tasks_of_a_coordinator_that_has_crashed_or_was_replaced_are_cancelled(is_cut_off):
    async def coordinate(system):
        cluster = Coordinator(system=system)
        await cluster.start()
        if not starts:
            await cluster.submit(train, 100)

    async def scenario(sim):
        sim.node("app", start=coordinate)
        sim.node("w1", start=working([train], join=["sim://app"]))
        await eventually(lambda: starts)
        sim.crash("app")
        if is_cut_off:
            await stall(sim, "app", 3)
            assert not cancellations
            sim.restart("app")
        await eventually(lambda: cancellations == ["w1"], within=3)

    Simulation(1).run(scenario)

"""What a coordinator tells about its jobs."""

from __future__ import annotations

import asyncio
import logging

import pytest

from holon_actors import flow
from holon_actors.distributed import Coordinator, JobNotFound
from holon_actors.distributed.client.client import CoordinatorClient
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster


@flow
async def doze(seconds: float) -> float:
    logging.getLogger("app").warning("dozing for %s s", seconds)
    await asyncio.sleep(seconds)
    return seconds


@flow
async def fail(value: int) -> int:
    raise ValueError(f"no {value}")


def test_a_job_is_listed_while_it_runs_and_after_its_end() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(doze, 5.0, priority=3)
        (info,) = await coordinator.jobs()
        assert (info.id, info.flow, info.status) == (job.id, "doze", "running")
        assert (info.done, info.total, info.priority, info.durable) == (0, 1, 3, True)
        await job
        (info,) = await coordinator.jobs()
        assert (info.status, info.done) == ("done", 1)
        assert info.finished_at is not None
        assert info.finished_at - info.accepted_at == pytest.approx(5.0, abs=0.5)

    run_cluster(scenario, [doze])


def test_the_newest_jobs_come_first() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        ids = []
        for _ in range(4):
            job = await coordinator.submit(doze, 0.1)
            ids.append(job.id)
            await asyncio.sleep(0.3)
        assert [info.id for info in await coordinator.jobs()] == ids[::-1]
        assert [info.id for info in await coordinator.jobs(most=2)] == ids[:1:-1]

    run_cluster(scenario, [doze])


def test_a_failed_job_is_listed_with_its_error() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(fail, 7)
        with pytest.raises(ValueError, match="no 7"):
            await job
        (info,) = await coordinator.jobs()
        assert (info.status, info.error) == ("failed", "ValueError: no 7")

    run_cluster(scenario, [fail])


def test_a_trace_tells_queueing_running_and_the_slowest_worker() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        first = await coordinator.submit(doze, 4.0)
        second = await coordinator.submit(doze, 1.0)
        await asyncio.gather(first, second)
        trace = (await coordinator.describe(second.id)).trace
        assert trace.queued_s == pytest.approx(4.0, abs=0.3)
        assert trace.running_s == pytest.approx(1.0, abs=0.1)
        assert 0 < trace.transfer_s < 0.5
        assert [(share.worker, share.tasks) for share in trace.workers] == [("w1", 1)]

    run_cluster(scenario, [doze], workers=1, slots=1)


def test_tasks_of_a_dead_worker_count_as_retries() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(doze, 5.0)
        await asyncio.sleep(1.0)
        trace = (await coordinator.describe(job.id)).trace
        assert trace.retries == 0
        sim.crash("w1")
        sim.restart("w1")
        await job
        info = (await coordinator.describe(job.id)).info
        assert info.retries == 1

    run_cluster(scenario, [doze], workers=1)


def test_lines_that_tasks_log_are_kept_with_their_worker() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(doze, 1.5)
        other = await coordinator.submit(doze, 0.5)
        await asyncio.gather(job, other)
        (line,) = (await coordinator.describe(job.id)).log
        assert (line.text, line.level, line.logger) == ("dozing for 1.5 s", "WARNING", "app")
        assert line.worker in ("w1", "w2")

    run_cluster(scenario, [doze])


def test_an_unknown_job_cannot_be_described() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(JobNotFound, match="no job 'lost'"):
            await coordinator.describe("lost")

    run_cluster(scenario, [doze])


def test_another_client_sees_the_jobs_too() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(doze, 1.0)
        async with CoordinatorClient(["sim://client"], system=sim.node("other")) as client:
            assert [info.id for info in await client.jobs()] == [job.id]
            assert (await client.describe(job.id)).info.flow == "doze"

    run_cluster(scenario, [doze])

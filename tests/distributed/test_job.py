"""Jobs that were submitted: found again, joined, cancelled and forgotten."""

from __future__ import annotations

import asyncio
import operator
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from holon_actors import FlowInputError, flow
from holon_actors.distributed import (
    Coordinator,
    CoordinatorUnreachable,
    JobCancelled,
    JobError,
    JobNotFound,
    SchedulingSettings,
)
from holon_actors.distributed.client.client import CoordinatorClient
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster


@flow
async def total(data: list[int]) -> int:
    await asyncio.sleep(0.001 * len(data))
    return sum(data)


@flow
async def squares(data: list[int]) -> list[int]:
    return [x * x for x in data]


@flow
async def doze(seconds: float) -> float:
    await asyncio.sleep(seconds)
    return seconds


FLOWS = [total, squares, doze]


@asynccontextmanager
async def another_client(sim: Simulation) -> AsyncIterator[CoordinatorClient]:
    system: Any = sim.node("other")
    async with CoordinatorClient(["sim://client"], system=system) as client:
        yield client


@pytest.mark.parametrize("reduce", [sum, max, len, operator.add])
def test_another_client_reads_the_same_result(reduce: Any) -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(total, list(range(500)), partition="data", reduce=reduce)
        async with another_client(sim) as client:
            again = client.job(job.id)
            assert await again == await job
            assert (again.progress.done, again.progress.total) == (500, 500)

    run_cluster(scenario, FLOWS)


def test_another_client_learns_which_task_has_failed_and_where() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit("total", [1, 2, "three"], partition="data", reduce=sum)
        with pytest.raises(FlowInputError):
            await job
        async with another_client(sim) as client:
            with pytest.raises(FlowInputError) as error:
                await client.job(job.id)
            assert re.match(r"task \d of flow 'total', on worker w\d", error.value.__notes__[-2])

    run_cluster(scenario, FLOWS)


def test_another_client_joins_lists_in_order() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(squares, list(range(500)), partition="data")
        async with another_client(sim) as client:
            assert await client.job(job.id) == [x * x for x in range(500)]

    run_cluster(scenario, FLOWS)


def test_another_client_has_to_pass_a_function_that_only_the_first_one_has() -> None:
    def largest(parts: list[int]) -> int:
        return max(parts)

    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(total, [1, 2, 3], partition="data", reduce=largest)
        expected = await job
        assert await coordinator.job(job.id) == expected
        async with another_client(sim) as client:
            with pytest.raises(JobError, match=r"largest.*pass job\('.*', reduce=...\)"):
                await client.job(job.id)
            assert await client.job(job.id, reduce=largest) == expected

    run_cluster(scenario, FLOWS)


def test_a_job_that_is_submitted_again_is_the_same_job() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        await coordinator.submit(doze, 2.0, id="nightly")
        async with another_client(sim) as client:
            job = await client.submit(doze, 2.0, id="nightly")
            assert await job == 2.0
            assert len(await client.jobs()) == 1

    run_cluster(scenario, FLOWS)


def test_any_client_can_cancel_a_job() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(doze, 1_000.0)
        async with another_client(sim) as client:
            client.job(job.id).cancel()
            with pytest.raises(JobCancelled, match=r"flow 'doze' was cancelled"):
                await job
        assert job.status == "cancelled"
        assert await coordinator.execute(doze, 0.1, timeout=5.0) == 0.1  # its place is free

    run_cluster(scenario, FLOWS, workers=1, slots=1)


def test_an_unknown_job_ends_in_an_error() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(JobNotFound, match="no job 'lost'"):
            await coordinator.job("lost")

    run_cluster(scenario, FLOWS)


def test_a_job_is_forgotten_after_its_time() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(doze, 1.0)
        await job
        await asyncio.sleep(50.0)
        assert len(await coordinator.jobs()) == 1
        await asyncio.sleep(20.0)
        assert await coordinator.jobs() == []
        async with another_client(sim) as client:
            with pytest.raises(JobNotFound):
                await client.job(job.id)

    run_cluster(scenario, FLOWS, settings=SchedulingSettings(keep=60.0))


def test_only_so_many_ended_jobs_are_kept() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        jobs = [await coordinator.submit(doze, 0.1) for _ in range(10)]
        await asyncio.gather(*jobs)
        await asyncio.sleep(1.0)
        assert len(await coordinator.jobs()) == 3

    run_cluster(scenario, FLOWS, settings=SchedulingSettings(keep_max=3))


def test_nobody_waits_for_a_coordinator_that_was_stopped() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(doze, 1_000.0)
        waiting = asyncio.ensure_future(coordinator.execute(doze, 1_000.0))
        await asyncio.sleep(1.0)
        await coordinator.stop()
        async with asyncio.timeout(1.0):
            for attempt in (job, waiting, coordinator.execute(doze, 1.0)):
                with pytest.raises(CoordinatorUnreachable, match="has been stopped"):
                    await attempt

    run_cluster(scenario, FLOWS)

"""The handles of a coordinator and of a store behave alike, with `await` and blocking."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from typing import Any, get_args

import pytest

from holon_actors import ConfigError, blocking, distributed, durable, flow, jobs
from holon_actors.actors.remote.endpoints import endpoint_url
from holon_actors.blocking._loop import Loop
from holon_actors.jobs import (
    STATUSES,
    BlockingJobHandle,
    JobCancelled,
    JobHandle,
    JobInfo,
    JobNotFound,
    JobStatus,
    JobTimeout,
    Progress,
)
from holon_actors.serving import KeyReused
from holon_actors.testing import Simulation
from tests.distributed.kit import working


@flow
async def double(x: int) -> int:
    if x < 0:
        raise ValueError(f"{x} is negative")
    return 2 * x


@flow
async def subtract(a: int, b: int = 1) -> int:
    return a - b


@flow
async def forever(_: int) -> None:
    await asyncio.Event().wait()


FLOWS = [double, subtract, forever]

Scenario = Callable[[Any], Awaitable[None]]
Run = Callable[[Scenario], None]


@asynccontextmanager
async def at_a_coordinator(sim: Simulation) -> AsyncIterator[Any]:
    sim.node("worker", start=working(FLOWS))
    async with distributed.Coordinator(["sim://worker"], system=sim.node("client")) as coordinator:
        yield coordinator


@asynccontextmanager
async def at_a_store(sim: Simulation) -> AsyncIterator[Any]:
    async with durable.DurableEngine(sim.store(), FLOWS, system=sim.node("engine")) as engine:
        yield engine


@pytest.fixture(params=[at_a_coordinator, at_a_store])
def run(request: pytest.FixtureRequest) -> Run:
    """Runs a scenario with a coordinator or a durable engine, in a simulation."""

    def run_scenario(scenario: Scenario) -> None:
        async def main(sim: Simulation) -> None:
            async with request.param(sim) as client:
                await scenario(client)

        Simulation(1).run(main)

    return run_scenario


def test_a_handle_has_the_id_the_result_the_status_and_the_progress(run: Run) -> None:
    async def scenario(client: Any) -> None:
        job = await client.submit(double, 4, id="first")
        assert isinstance(job, JobHandle)
        assert job.status in ("queued", "running")
        assert await job == await job == await client.job("first") == 8
        assert (job.id, job.status, job.progress) == ("first", "done", Progress(1, 1))

    run(scenario)


def test_a_failed_job_raises_the_error_of_its_flow(run: Run) -> None:
    async def scenario(client: Any) -> None:
        job = await client.submit(double, -1)
        with pytest.raises(ValueError, match="-1 is negative"):
            await job
        assert job.status == "failed"

    run(scenario)


def test_a_job_that_takes_too_long_raises_job_timeout(run: Run) -> None:
    async def scenario(client: Any) -> None:
        job = await client.submit(forever, 0, timeout=5.0)
        with pytest.raises(JobTimeout):
            await job
        assert job.status == "failed"

    run(scenario)


def test_an_unknown_id_raises_job_not_found(run: Run) -> None:
    async def scenario(client: Any) -> None:
        with pytest.raises(JobNotFound):
            await client.job("missing")
        with pytest.raises(JobNotFound):
            await client.job("missing").cancel()

    run(scenario)


def test_a_cancel_that_is_not_awaited_cancels_the_job(run: Run) -> None:
    async def scenario(client: Any) -> None:
        job = await client.submit(forever, 0)
        job.cancel()
        with pytest.raises(JobCancelled):
            await job
        assert job.status == "cancelled"

    run(scenario)


def test_a_cancel_that_is_awaited_returns_the_summary(run: Run) -> None:
    async def scenario(client: Any) -> None:
        job = await client.submit(forever, 0)
        info = await job.cancel()
        assert isinstance(info, JobInfo)
        assert (info.id, info.flow, info.status) == (job.id, "forever", "cancelled")

    run(scenario)


def test_cancelling_a_finished_job_changes_nothing(run: Run) -> None:
    async def scenario(client: Any) -> None:
        job = await client.submit(double, 4)
        await job
        assert (await job.cancel()).status == "done"
        assert await client.job(job.id) == 8

    run(scenario)


def test_a_caller_that_stops_waiting_does_not_cancel_the_job(run: Run) -> None:
    async def scenario(client: Any) -> None:
        job = await client.submit(forever, 0)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(job, 5.0)
        assert (await client.describe(job.id)).info.status == "running"
        await job.cancel()

    run(scenario)


def test_jobs_are_listed_by_status_and_the_limit_counts_only_those(run: Run) -> None:
    async def scenario(client: Any) -> None:
        for job_id, x in (("failed", -1), ("older", 1), ("newer", 2)):
            await asyncio.gather(await client.submit(double, x, id=job_id), return_exceptions=True)
        await (await client.submit(forever, 0, id="cancelled")).cancel()
        running = await client.submit(forever, 0, id="running")

        async def listed(most: int, status: str) -> list[str]:
            return [info.id for info in await client.jobs(most, status=status)]

        assert await listed(9, "done") == ["newer", "older"]
        assert await listed(1, "done") == ["newer"]
        assert await listed(1, "failed") == ["failed"]
        assert await listed(9, "cancelled") == ["cancelled"]
        assert await listed(9, "queued") + await listed(9, "running") == ["running"]
        assert await listed(9, "paused") == []
        with pytest.raises(ConfigError, match="expected one of queued, running"):
            await client.jobs(status="finished")
        await running.cancel()

    run(scenario)


def test_an_id_with_the_same_arguments_in_another_spelling_returns_the_job(run: Run) -> None:
    async def scenario(client: Any) -> None:
        for data in ([5, 1], (5, 1), [5], {"b": 1, "a": 5}, {"a": "5"}):
            assert await (await client.submit(subtract, data, id="same")) == 4
        assert await (await client.submit("subtract", [5, 1], id="same")) == 4
        assert len(await client.jobs()) == 1

    run(scenario)


@pytest.mark.parametrize(("target", "data"), [(double, 5), ("double", 5), (subtract, 4)])
def test_an_id_with_another_flow_or_input_raises_key_reused(
    run: Run, target: Any, data: int
) -> None:
    async def scenario(client: Any) -> None:
        await (await client.submit(double, 4, id="taken"))
        with pytest.raises(KeyReused, match="the job id 'taken' is used for another") as raised:
            await client.submit(target, data, id="taken")
        assert raised.value.key == "taken"
        assert await client.job("taken") == 8

    run(scenario)


def test_a_reused_id_does_not_affect_the_job_that_still_runs(run: Run) -> None:
    async def scenario(client: Any) -> None:
        job = await client.submit(forever, 1, id="taken")
        with pytest.raises(KeyReused):
            await client.submit(forever, 2, id="taken")
        job.cancel()
        with pytest.raises(JobCancelled):
            await job

    run(scenario)


def test_of_two_concurrent_submissions_with_different_inputs_one_is_rejected(run: Run) -> None:
    async def scenario(client: Any) -> None:
        submissions = [client.submit(double, x, id="raced") for x in (1, 2)]
        outcomes = await asyncio.gather(*submissions, return_exceptions=True)
        assert sorted(isinstance(each, KeyReused) for each in outcomes) == [False, True]

    run(scenario)


# --- blocking ---


@pytest.fixture(scope="module")
def blocking_coordinator() -> Iterator[blocking.Coordinator]:
    loop = Loop("worker")
    worker = loop.call(distributed.Worker, bind="tcp://127.0.0.1:0", flows=FLOWS, heartbeat=30.0)
    loop.run(worker.start())
    address = endpoint_url(str(worker.system.endpoint))
    with blocking.Coordinator([address], heartbeat=30.0, wait_for_workers=30.0) as coordinator:
        yield coordinator
    loop.run(worker.stop())
    loop.close()


@pytest.fixture(scope="module")
def blocking_engine() -> Iterator[blocking.DurableEngine]:
    with blocking.DurableEngine(":memory:", FLOWS) as engine:
        yield engine


@pytest.fixture(
    params=[pytest.param("blocking_coordinator", marks=pytest.mark.system), "blocking_engine"]
)
def client(request: pytest.FixtureRequest) -> Any:
    return request.getfixturevalue(request.param)


def test_a_blocking_handle_has_the_id_the_result_the_status_and_the_progress(client: Any) -> None:
    job = client.submit(double, 4, id="first")
    assert isinstance(job, BlockingJobHandle)
    assert job.result() == job.result(timeout=30.0) == client.job("first").result() == 8
    assert (job.id, job.status, job.progress) == ("first", "done", Progress(1, 1))


def test_a_blocking_handle_raises_the_error_of_its_job(client: Any) -> None:
    job = client.submit(double, -1)
    with pytest.raises(ValueError, match="-1 is negative"):
        job.result()
    assert [info.id for info in client.jobs(status="failed")] == [job.id]
    with pytest.raises(JobNotFound):
        client.job("missing").result()


def test_a_blocking_wait_that_times_out_leaves_the_job_to_be_cancelled(client: Any) -> None:
    job = client.submit(forever, 0)
    with pytest.raises(TimeoutError):
        job.result(timeout=0)
    assert client.describe(job.id).info.status in ("queued", "running")
    assert job.cancel().id == job.id
    with pytest.raises(JobCancelled):
        job.result()
    assert job.status == job.cancel().status == "cancelled"


def test_a_blocking_submit_raises_key_reused(client: Any) -> None:
    client.submit(double, 4, id="taken")
    with pytest.raises(KeyReused):
        client.submit(double, 5, id="taken")
    assert client.submit(double, 4, id="taken").result() == 8


@pytest.mark.system
def test_a_blocking_coordinator_does_not_raise_when_an_unknown_job_is_cancelled(
    blocking_coordinator: blocking.Coordinator,
) -> None:
    blocking_coordinator.jobs()  # waits for the leader
    assert blocking_coordinator.job("missing").cancel().status == "unknown"


# --- names ---


@pytest.mark.parametrize("name", ["JobCancelled", "JobInfo", "JobNotFound", "JobTimeout"])
def test_both_packages_export_the_shared_classes(name: str) -> None:
    assert getattr(distributed, name) is getattr(durable, name) is getattr(jobs, name)


def test_both_packages_export_the_same_key_reused() -> None:
    assert distributed.KeyReused is durable.KeyReused is KeyReused


def test_every_status_is_a_plain_string_that_job_info_documents() -> None:
    assert get_args(JobStatus) == (*STATUSES, "unknown")
    for status in get_args(JobStatus):
        assert json.dumps(status) in (JobInfo.__doc__ or "")

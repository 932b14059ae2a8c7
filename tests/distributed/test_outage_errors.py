"""A task that fails because its worker is cut off runs again, and any other error stands."""

import asyncio
from dataclasses import dataclass, field

import pytest

from holon_actors import Coordinator, Err, Ok, Worker, flow
from holon_actors.distributed import SchedulingSettings
from holon_actors.testing import Simulation

pytestmark = pytest.mark.slow


@dataclass
class Network:
    """What the tasks on the worker `east` notice of its outages, and how often tasks start."""

    is_down: bool = False
    outages: int = 0
    starts: list[int] = field(default_factory=list)


async def succeed(network):
    await asyncio.sleep(8)


async def fail_anyway(network):
    await asyncio.sleep(8)
    raise ValueError("a bug")


async def fail_in_the_outage(network):
    await asyncio.sleep(4)
    if network.is_down:
        raise ConnectionError


async def fail_before_the_loss_is_noticed(network):
    for _ in range(80):
        await asyncio.sleep(0.1)
        if network.is_down:
            raise ConnectionError


async def fail_after_the_return(network):
    outages_before = network.outages
    await asyncio.sleep(16)
    if network.outages > outages_before:
        raise ConnectionResetError


async def hang_in_the_outage(network):
    await asyncio.sleep(4)
    while network.is_down:  # noqa: ASYNC110  # The task stands for a client that polls.
        await asyncio.sleep(0.1)


async def fall_back(network):
    await asyncio.sleep(4)
    return "fallback" if network.is_down else None


async def execute(cluster, task):
    return await cluster.execute(task, 1)


async def execute_each(cluster, task):
    return await cluster.execute(task, [1, 2], each=True)


async def stream(cluster, task):
    return [result async for result in cluster.map(task, [1, 2])]


async def submit(cluster, task):
    return await (await cluster.submit(task, [1, 2], each=True))


async def execute_with_errors_as_results(cluster, task):
    return await cluster.execute(task.result(), [1, 2], each=True)


def run_through_outages(work, call=execute, *, outages_s=(10,), attempts=3, **options):
    """Return the result or the error of a job on one worker, and how often tasks have started."""
    network = Network()

    @flow(**options)
    async def task(number: int) -> int | str:
        network.starts.append(number)
        return await work(network) or number

    async def serve(system):
        await Worker(flows=[task], max_concurrency=2, system=system).start()

    async def cut_off(sim):
        for seconds in outages_s:
            await asyncio.sleep(2)
            sim.network.isolate("east")
            network.is_down = True
            network.outages += 1
            await asyncio.sleep(seconds)
            sim.network.heal()
            network.is_down = False
            await asyncio.sleep(1)

    async def scenario(sim):
        sim.node("east", start=serve)
        settings = SchedulingSettings(poison_threshold=attempts)
        async with Coordinator(
            ["sim://east"], system=sim.node("app"), settings=settings
        ) as cluster:
            await asyncio.sleep(2)
            job = asyncio.wait_for(call(cluster, task), 150)
            outcome, _ = await asyncio.gather(job, cut_off(sim), return_exceptions=True)
            return outcome

    return Simulation(seed=1).run(scenario), len(network.starts)


@pytest.mark.parametrize(
    ("work", "options"),
    [
        (fail_in_the_outage, {}),
        (fail_in_the_outage, {"retries": 1}),
        (fail_before_the_loss_is_noticed, {}),
        (fail_after_the_return, {}),
        (hang_in_the_outage, {"timeout": 4.5}),
    ],
)
def test_a_task_that_the_outage_has_failed_runs_again(work, options):
    result, _ = run_through_outages(work, **options)
    assert result == 1


@pytest.mark.parametrize(
    ("call", "expected"),
    [
        (execute_each, [1, 2]),
        (stream, [1, 2]),
        (submit, [1, 2]),
        (execute_with_errors_as_results, [Ok(1), Ok(2)]),
    ],
)
def test_each_kind_of_job_survives_the_errors_of_an_outage(call, expected):
    assert run_through_outages(fail_in_the_outage, call) == (expected, 4)


@pytest.mark.parametrize("outages_s", [(10,), (3, 3, 3, 3, 3)])
def test_a_task_that_succeeds_through_outages_runs_once(outages_s):
    assert run_through_outages(succeed, outages_s=outages_s) == (1, 1)


@pytest.mark.parametrize("outages_s", [(10,), (3, 3, 3, 3, 3)])
def test_a_task_with_a_bug_fails_with_its_own_error(outages_s):
    error, starts = run_through_outages(fail_anyway, outages_s=outages_s)
    assert isinstance(error, ValueError)
    assert 2 <= starts <= 3


def test_a_bug_stays_an_error_among_the_results():
    results, _ = run_through_outages(fail_anyway, execute_with_errors_as_results)
    assert [type(result) for result in results] == [Err, Err]


def test_the_error_of_the_last_attempt_stands():
    error, starts = run_through_outages(fail_in_the_outage, attempts=1)
    assert (type(error), starts) == (ConnectionError, 1)


def test_a_fallback_that_the_task_returns_is_its_result():
    assert run_through_outages(fall_back) == ("fallback", 1)

"""A job uses the workers that it can, and says so if it leaves some out."""

import asyncio
import logging
from functools import partial

import pytest

from holon_actors import Coordinator, CoordinatorClient, FlowInputError, flow
from holon_actors.actors import SystemNotRunning
from holon_actors.distributed.client import client_actor
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster, this_worker, working


@flow
async def train(seconds: float) -> str:
    await asyncio.sleep(seconds)
    return this_worker()


async def score(row: int, device: str) -> str:
    await asyncio.sleep(1)
    return device


@flow
def total(numbers: list[int]) -> int:
    return sum(numbers)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_long_tasks_go_to_idle_workers_first(seed):
    async def scenario(sim, cluster):
        await asyncio.sleep(2)
        for _ in range(3):
            assert len(set(await cluster.execute(train, [5] * 6, each=True))) == 6

    run_cluster(scenario, [train], workers=6, slots=4, seed=seed)


def test_jobs_of_one_task_do_not_all_go_to_the_first_idle_worker():
    async def scenario(sim, cluster):
        await asyncio.sleep(2)
        assert len({await cluster.execute(train, 1) for _ in range(12)}) > 1

    run_cluster(scenario, [train], workers=4)


@pytest.mark.parametrize(
    ("devices", "rows", "hash_key", "warnings"),
    [
        (["gpu0", "gpu1", "gpu2"], 6, None, 1),
        (["cpu", "cpu", "cpu"], 6, None, 0),
        (["gpu0", "gpu1", "gpu2"], 1, None, 0),
        (["gpu0", "gpu1", "gpu2"], 6, "ada", 0),
    ],
)
def test_a_job_warns_once_of_the_workers_that_their_code_keeps_idle(
    devices, rows, hash_key, warnings, caplog, monkeypatch
):
    # A simulation hides the records of Holon's own loggers.
    monkeypatch.setattr(client_actor, "_log", logging.getLogger("client"))

    async def scenario(sim):
        names = [f"w{number}" for number in range(len(devices))]
        for name, device in zip(names, devices, strict=True):
            sim.node(name, start=working([flow(partial(score, device=device), name="score")], 1))
        urls = [f"sim://{name}" for name in names]
        async with Coordinator(urls, system=sim.node("app")) as cluster:
            await asyncio.sleep(2)
            await cluster.execute("score", list(range(rows)), each=True, hash_key=hash_key)

    Simulation(1).run(scenario)
    assert caplog.text.count("'score' uses only 1 of 3 workers") == warnings


def test_an_invalid_element_is_placed_by_the_start_of_its_slice():
    async def scenario(sim, cluster):
        numbers = [*range(2_014), "many"]
        with pytest.raises(FlowInputError, match=r"\[14\]") as raised:
            await cluster.execute(
                total, {"numbers": numbers}, partition="numbers", slice_size=1_000, reduce=sum
            )
        assert "the slice starts at element 2,000" in raised.value.__notes__

    run_cluster(scenario, [total])


@pytest.mark.parametrize("make", [Coordinator, CoordinatorClient])
async def test_a_coordinator_that_has_not_started_says_how_to_start_it(make):
    with pytest.raises(SystemNotRunning, match="async with"):
        await make(["tcp://127.0.0.1:1"]).execute(train, 1)

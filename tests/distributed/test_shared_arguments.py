"""A worker receives the large arguments of a job's slices once, and each slice gets a copy."""

import asyncio

import numpy as np
import pytest

from holon_actors import flow
from tests.distributed.kit import run_cluster
from tests.support.slow_links import count_bytes

pytestmark = pytest.mark.slow

MODEL_BYTES = 400_000
ROWS = list(range(12))


@flow
async def score(rows: list[int], model: np.ndarray) -> list[int]:
    await asyncio.sleep(1)
    model += 1
    return [row + int(model[0]) for row in rows]


async def run_job(cluster, first=0, **options):
    arguments = {"rows": ROWS, "model": np.full(MODEL_BYTES // 8, first)}
    results = await cluster.execute(score, arguments, partition="rows", slice_size=1, **options)
    assert results == [row + first + 1 for row in ROWS]


def find_kept_arguments(sim, worker):
    return sim.node(worker).lookup("/user/worker")._actor._others


def count_kept_arguments(sim, worker):
    return sum(map(len, find_kept_arguments(sim, worker).values()))


def test_each_worker_gets_the_arguments_once_and_drops_them_at_the_end():
    async def scenario(sim, cluster):
        sent_bytes = count_bytes(sim)
        await run_job(cluster)
        assert sent_bytes.total() // MODEL_BYTES == 2
        await asyncio.sleep(1)
        assert [count_kept_arguments(sim, worker) for worker in ("w1", "w2")] == [0, 0]

    run_cluster(scenario, [score], slots=1)


def test_a_worker_keeps_the_arguments_of_only_a_few_jobs():
    async def scenario(sim, cluster):
        jobs = asyncio.gather(*(run_job(cluster, first) for first in range(5)))
        while not jobs.done():
            assert count_kept_arguments(sim, "w1") <= 2
            await asyncio.wait([jobs], timeout=0.5)
        await jobs

    run_cluster(scenario, [score], workers=1, slots=1)


def test_a_job_that_times_out_leaves_no_arguments_behind():
    async def scenario(sim, cluster):
        with pytest.raises(TimeoutError):
            await run_job(cluster, timeout=2.5)
        await asyncio.sleep(1)
        assert count_kept_arguments(sim, "w1") == 0

    run_cluster(scenario, [score], workers=1, slots=1)


@pytest.mark.parametrize("fault", ["forget", "cut off", "restart"])
def test_a_worker_that_has_lost_the_arguments_gets_them_again(fault):
    async def scenario(sim, cluster):
        job = asyncio.create_task(run_job(cluster))
        await asyncio.sleep(3.5)
        if fault == "forget":
            find_kept_arguments(sim, "w1").clear()
        elif fault == "cut off":
            sim.network.isolate("w1")
            await asyncio.sleep(5)
            sim.network.heal()
        else:
            sim.crash("w1")
            sim.restart("w1")
        await job

    run_cluster(scenario, [score], workers=1, slots=1)

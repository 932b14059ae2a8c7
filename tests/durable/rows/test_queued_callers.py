"""`if_queued` with several callers."""

import asyncio
from contextlib import nullcontext

import pytest

from holon_actors import as_caller
from holon_actors.flows.running import current_caller
from holon_actors.persistence.rows import keys
from tests.durable.kit import simulated


async def submit(world, step, caller, value, if_queued="replace"):
    with as_caller(caller) if caller else nullcontext():
        return await world.client.submit(step, value, key="a", if_queued=if_queued)


@pytest.mark.parametrize(("if_queued", "first"), [("skip", 0), ("replace", 3)])
@simulated
async def test_each_caller_has_its_own_queued_job(world, if_queued, first):
    step = world.step("step", lambda value: [current_caller.get(), value])
    callers = ["ann", "bob", None]
    jobs = []
    for start in (0, 3):
        calls = (
            submit(world, step, each, start + at, if_queued) for at, each in enumerate(callers)
        )
        jobs += await asyncio.gather(*calls)
    assert [job.id for job in jobs[:3]] == [job.id for job in jobs[3:]]
    await world.start(step)
    assert [await job for job in jobs[:3]] == [
        [each, first + at] for at, each in enumerate(callers)
    ]


@simulated
async def test_the_row_of_a_caller_is_deleted_with_its_job(world):
    step = world.step("step")
    job = await submit(world, step, "ann", 1)
    assert keys.unique_job("step", "a", "ann") in world.sim.store().table.rows
    await world.start(step)
    await job
    await world.client.delete(job.id)
    assert not [key for key in world.sim.store().table.rows if key.startswith(b"d")]


@simulated
async def test_a_job_that_0_3_0_has_queued_is_merged_only_for_its_caller(world, monkeypatch):
    step = world.step("step")
    with monkeypatch.context() as patch:
        shared = keys.unique_job("step", "a")
        patch.setattr(keys, "unique_job", lambda *_: shared)
        old = await submit(world, step, "ann", 1)
    assert (await submit(world, step, "ann", 2)).id == old.id
    assert (await submit(world, step, "bob", 3)).id != old.id
    assert (await submit(world, step, None, 4)).id != old.id

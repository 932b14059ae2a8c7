"""A job that is cancelled just as its engine stops runs its cleanup on the next engine."""

import asyncio

import pytest

from holon_actors import flow, flows
from holon_actors.durable.host.job_run import JobRun
from tests.durable.kit import simulated


async def cancel_during_shutdown(world, monkeypatch, *, is_child, is_stranded=False):
    """Release a job between the read of its cancellation and the next turn of its code."""
    refund = world.step("refund")

    @flow(durable=True)
    async def order(number: int) -> None:
        try:
            await flows.wait_for_event("packed")
        finally:
            await refund(number)

    root = flow(flows.child(order), name="basket") if is_child else order
    node = await world.start(root)
    job = await world.client.submit(root, 1)
    await world.until(job, "waiting")
    await asyncio.sleep(0.2)
    has_read = asyncio.Event()
    run_code = JobRun._run_code

    def run_code_late(run, program):
        if run.head.stopping and run.head.flow == "order":
            has_read.set()
        else:
            run_code(run, program)

    with monkeypatch.context() as patch:
        patch.setattr(JobRun, "_run_code", run_code_late)
        await world.client.cancel_all(flow=root)
        await has_read.wait()
        if is_stranded:  # This is what 0.5.0 did.
            patch.setattr(JobRun, "_must_stop_code", lambda run: False)
        await world.stop(node, timeout=0)
    assert not world.ran
    await world.start(root)
    await asyncio.sleep(20)
    return job


@pytest.mark.parametrize("is_child", [False, True])
@simulated
async def test_the_next_engine_runs_the_cleanup(world, monkeypatch, is_child):
    job = await cancel_during_shutdown(world, monkeypatch, is_child=is_child)
    assert await world.status(job) == "cancelled"
    assert world.ran == [("refund", 1)]


@pytest.mark.parametrize("is_child", [False, True])
@pytest.mark.parametrize("method", ["cancel", "cancel_all"])
@simulated
async def test_a_repeated_cancel_frees_a_stranded_job(world, monkeypatch, is_child, method):
    job = await cancel_during_shutdown(world, monkeypatch, is_child=is_child, is_stranded=True)
    assert await world.status(job) == "waiting"
    if method == "cancel":
        await world.client.cancel(job.id)
    else:
        await world.client.cancel_all(status="waiting")
    await asyncio.sleep(20)
    assert await world.status(job) == "cancelled"
    assert world.ran == [("refund", 1)]

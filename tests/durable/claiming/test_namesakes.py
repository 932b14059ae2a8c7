"""Two services share a store, and each has a flow of one name."""

import asyncio

import pytest

from holon_actors import flow
from tests.durable.kit import simulated


def process_of(module, ran, **options):
    async def process(order):
        await asyncio.sleep(1)
        ran.append((module, order))

    process.__module__ = module
    return flow(process, **options)


async def start_service(world, process, **settings):
    node = await world.start(process, max_concurrency=2, **settings)
    world.engines[node]._registry.is_in_test = False  # A test may run any flow of the job's name.
    return node


@pytest.mark.parametrize("options", [{}, {"key_concurrency": 1}, {"version": "1"}])
@simulated
async def test_each_service_runs_only_its_own_jobs(world, options):
    ran = []
    billing, mailing = (process_of(module, ran, **options) for module in ("billing", "mailing"))
    await start_service(world, billing)
    await start_service(world, mailing)
    await asyncio.sleep(5)
    key = str if "key_concurrency" in options else None
    bills = await world.client.submit_many(billing, range(60), key=key)
    mail = await world.client.submit(mailing, "mail")
    await asyncio.wait_for(mail, 15)  # It does not wait for the bills before it.
    await asyncio.gather(*bills)
    assert sorted(ran, key=str) == sorted(
        [*(("billing", order) for order in range(60)), ("mailing", "mail")], key=str
    )


@simulated
async def test_a_moved_flow_runs_the_left_jobs_once_the_old_engine_has_stopped(world):
    ran = []
    old, moved = (process_of(module, ran) for module in ("old_tasks", "billing"))
    old_node = await start_service(world, old)
    await start_service(world, moved)
    await asyncio.sleep(5)
    jobs = await world.client.submit_many(old, range(20))
    await asyncio.sleep(4)
    await world.stop(old_node)
    await asyncio.wait_for(asyncio.gather(*jobs), 60)
    assert {module for module, _ in ran} == {"old_tasks", "billing"}

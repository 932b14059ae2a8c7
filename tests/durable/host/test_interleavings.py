"""Calls that meet other work at an awkward moment."""

import asyncio

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from tests.durable.bank import Account, Deposit
from tests.durable.kit import simulated


@flow
async def double(number: int) -> int:
    return 2 * number


@flow(durable=True)
async def job(number: int) -> int:
    return await double(number) + await flows.wait_for_event("more", int)


@pytest.mark.parametrize("reads_before", [1, 2, 3])
@simulated
async def test_a_job_is_listed_if_its_status_changes_between_two_reads(world, reads_before):
    await world.client.submit(double, 1, id="first")
    await world.client.submit(job, 1, id="second")
    connection, reads = world.client._jobs.connection, []
    read = connection.read

    async def read_and_cancel(*ranges, **options):
        snapshot = await read(*ranges, **options)
        reads.append(snapshot)
        if len(reads) == reads_before:
            await world.client.cancel("second")
        return snapshot

    connection.read = read_and_cancel
    assert [each.id for each in await world.client.jobs()] == ["second", "first"]
    assert (await world.client.describe("second")).info.status == "cancelled"


async def test_a_store_in_memory_works_with_eager_tasks():
    loop = asyncio.get_running_loop()
    before = loop.get_task_factory()
    loop.set_task_factory(asyncio.eager_task_factory)
    try:
        async with DurableEngine(":memory:", [job], entities=[Account]) as engine:
            submitted = await engine.submit(job, 20)
            await engine.send_event(submitted.id, "more", 2)
            assert await submitted == 42
            account = engine.ref(Account, "ada")
            await account.send(Deposit(1))
            assert await account.ask(Deposit(2)) == 3
    finally:
        loop.set_task_factory(before)

"""The jobs of records with an idempotency key, when several groups share a store."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

from holon_actors import Engine, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.durable.served import ServedJobs
from holon_actors.serving import Call, Catalog, Code
from holon_actors.serving.jobs import job_id_of
from tests.durable.kit import simulated
from tests.integrations.scripted_broker import Broker, ScriptedConsumer


@asynccontextmanager
async def group(world, name, *, seconds=0):
    """Yield a function that delivers a record with the key "k" to a flow."""
    served = Catalog().add(name, flow(world.step(name) | flows.sleep(seconds), durable=True))
    jobs = ServedJobs(DurableEngine(world.sim.store(), retention=10))

    async def deliver(value):
        call = Call(flow=name, idempotency_key="k", job_id="k", job_wait=0.0)
        return await jobs.answer(call, served, value, 0.0)

    async with Engine() as engine:
        await jobs.start(engine, [served])
        try:
            yield deliver
        finally:
            await jobs.stop()


@simulated
async def test_groups_that_race_for_a_key_get_one_job_each(world):
    async with group(world, "bill") as bill, group(world, "ship") as ship:
        answers = await asyncio.gather(*(deliver(1) for deliver in (bill, ship) * 3))
        await asyncio.sleep(2)
        assert [each.value.name for each in answers] == ["bill", "ship"] * 3
        ids = {each.value.id for each in answers}
        assert ids == {each.id for each in await world.client.jobs()}
        assert "k" in ids
        assert world.runs == {"bill": 1, "ship": 1}
        assert [(await deliver(2)).code for deliver in (bill, ship)] == [Code.KEY_REUSED] * 2


@pytest.mark.parametrize("is_key_taken_again", [False, True])
@simulated
async def test_a_job_is_found_after_the_one_with_its_key_has_expired(world, is_key_taken_again):
    async with group(world, "bill") as bill, group(world, "ship", seconds=2_000) as ship:
        await bill(1)
        await ship(1)
        await asyncio.sleep(300)
        (left,) = await world.client.jobs()
        assert left.id == job_id_of("record", "ship", "k")  # also after an upgrade
        if is_key_taken_again:
            await bill(1)
        assert (await ship(1)).value.id == left.id
        await asyncio.sleep(2)
        assert world.runs["ship"] == 1


@simulated
async def test_a_job_that_was_stored_under_the_key_before_is_that_of_the_record(world):
    await world.client.submit("bill", 1, id="k")
    async with group(world, "bill") as bill:
        assert (await bill(1)).value.id == "k"
        assert len(await world.client.jobs()) == 1


def records(*pairs, headers=None):
    """Return a broker with records, each given as its key and its value."""
    broker = Broker(*(json.dumps(value).encode() for _, value in pairs))
    for message, (key, _) in zip(broker.new, pairs, strict=True):
        message.key = key
        message.headers = headers or {}
    return broker


def consumer(world, broker, handle, group="g"):
    store = DurableEngine(world.sim.store())
    return ScriptedConsumer(broker, handle, group=group, store=store, output=None)


@simulated
async def test_groups_whose_flows_have_one_name_each_run_their_own_job(world):
    bill, ship = (flow(world.step(name), name="handle") for name in ("bill", "ship"))
    brokers = [records((None, 1), (None, 1), headers={"idempotency-key": "k"}) for _ in range(2)]
    async with (
        consumer(world, brokers[0], flow(bill | abs, name="handle", durable=True), "billing"),
        consumer(world, brokers[1], flow(ship | abs, name="handle", durable=True), "shipping"),
    ):
        await asyncio.sleep(20)
        assert len(await world.client.jobs()) == 2
    assert [each.reason for broker in brokers for each in broker.settled] == [None] * 4
    assert world.runs == {"bill": 1, "ship": 1}


@simulated
async def test_the_jobs_of_one_record_key_run_in_order(world):
    save = world.step("save")

    @flow(durable=True, key_concurrency=1)
    async def handle(status: str) -> None:
        await flows.sleep(5 if status == "paid" else 0)
        await save(status)

    statuses = [(b"1", "paid"), (b"1", "packed"), (b"1", "shipped"), (b"\xff", "binary")]
    async with consumer(world, records(*statuses, (b"k" * 2000, "long")), handle):
        await asyncio.sleep(20)
        assert [job.key for job in await world.client.jobs(key="1")] == ["1"] * 3
    saved = [status for _, status in world.ran]
    assert (sorted(saved[:2]), saved[2:]) == (["binary", "long"], ["paid", "packed", "shipped"])


@simulated
async def test_a_job_without_a_key_and_a_group_is_that_of_a_redelivered_record(world):
    handle = flow(world.step("bill") | abs, name="handle", durable=True, key_concurrency=1)
    await world.client.submit(handle, 1, id="k")
    broker = records((b"order", 1), headers={"idempotency-key": "k"})
    async with consumer(world, broker, handle):
        await asyncio.sleep(10)
    assert ([each.reason for each in broker.settled], world.runs) == ([None], {"bill": 1})

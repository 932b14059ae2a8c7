"""Submitting, finding and listing jobs."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import CodecError, DurableEngine, JobNotFound, KeyReused
from holon_actors.flows import FlowInputError
from holon_actors.persistence.rows import keys
from tests.durable.kit import simulated
from tests.support.virtual_time import run_virtual


@dataclass
class Order:
    item: str
    count: int = 1


@flow
async def total(order: Order, price: int) -> int:
    return order.count * price


@pytest.mark.system
async def test_a_job_continues_in_the_next_engine_of_a_store(store_url):
    job = flow(flows.wait_for_event("price", int) | str, name="job")
    odd_id = "a/b 'c\" %s \0 \ud800 ü" + "x" * 490
    async with DurableEngine(store_url, [job]) as engine:
        await engine.submit(job, id=odd_id)
    client = DurableEngine(store_url)
    assert await client.send_event(odd_id, "price", 5)
    async with DurableEngine(store_url, [job]) as engine:
        assert await engine.job(odd_id) == "5"
    assert [each.id for each in await client.jobs(status="done", flow="job")] == [odd_id]
    await client.shutdown()


@simulated
async def test_the_same_id_is_the_same_job_however_its_input_is_written(world):
    client, given = world.client, {"order": {"item": "tea", "count": 2}, "price": 3}
    await world.start(total)
    assert await client.execute(total, (Order("tea", 2), 3), id="one") == 6
    assert await client.execute(total, given, id="one") == 6
    assert await client.execute("total", given, id="two") == 6
    assert await client.execute(total, given, id="two") == 6
    assert len(await client.jobs()) == 2
    for other, data in ((total, (Order("tea"), 3)), ("other", given)):
        with pytest.raises(KeyReused, match="'one'"):
            await client.submit(other, data, id="one")


@simulated
async def test_bad_jobs_are_rejected_before_anything_is_stored(world):
    def lines():
        yield "line"

    client, echo = world.client, world.step("echo")
    for error, target, data, options in [
        (FlowInputError, total, ("tea", "much"), {}),
        (ConfigError, flow(lines), None, {}),
        (ConfigError, flow(lines | flow(list), name="listed"), None, {}),
        (ConfigError, echo, None, {"id": "x" * 513}),
        (ConfigError, echo, None, {"id": ""}),
        (ConfigError, echo, None, {"timeout": "soon"}),
        (CodecError, echo, object(), {}),
        (CodecError, echo, bytes(17 << 20), {}),
    ]:
        with pytest.raises(error):
            await client.submit(target, data, **options)
    assert not world.sim.store().table.rows
    for method in (client.job, client.describe, client.cancel, client.terminate, client.resume):
        with pytest.raises(JobNotFound):
            await method("unknown")


@simulated
async def test_input_for_a_name_is_validated_by_the_engine_that_claims_the_job(world):
    job = await world.client.submit("total", {"order": 5, "price": 3})
    await world.start(total)
    with pytest.raises(FlowInputError, match="order"):
        await job


@simulated
async def test_jobs_are_claimed_by_priority_and_after_their_delay(world):
    work = world.step("work", seconds=1)
    jobs = [await world.client.submit(work, "delayed", priority=9, delay="20s")]
    for name, priority in (("low", -1), ("first", 0), ("high", "high"), ("second", 0)):
        jobs.append(await world.client.submit(work, name, priority=priority))
    await world.start(work, max_concurrency=1)
    await world.until_ran("work")
    assert len(await world.client.jobs(status="queued")) == 4
    await asyncio.gather(*jobs)
    assert [value for _, value in world.ran] == ["high", "first", "second", "low", "delayed"]
    assert 21 <= world.sim.time() < 22


@simulated
async def test_describe_says_why_no_engine_claims_a_job(world):
    train = world.step("train", requires="gpu")
    job = await world.client.submit(train)
    assert "not registered" in (await world.client.describe(job.id)).reason
    await world.start(train)
    await asyncio.sleep(2)
    details = await world.client.describe(job.id)
    assert (details.info.status, "gpu" in details.reason) == ("queued", True)
    await world.start(train, labels="gpu")
    await job


@simulated
async def test_jobs_are_listed_newest_first_in_pages(world):
    good, bad = world.step("good"), world.step("bad", failures=99)
    await world.start(good, bad)
    for n in range(9):
        await world.client.submit([good, bad, "missing"][n % 3], id=str(n))
    await asyncio.sleep(1)
    first = await world.client.jobs(5)
    assert "".join(each.id for each in first) == "87654"
    assert "".join(each.id for each in await world.client.jobs(5, before=first[-1])) == "3210"
    assert [each.id for each in await world.client.jobs(status="failed")] == ["7", "4", "1"]
    assert [each.id for each in await world.client.jobs(2, flow="good")] == ["6", "3"]


@simulated
async def test_after_its_retention_nothing_is_left_of_a_job_but_a_paused_one_stays(world):
    large = world.step("large", lambda _: bytes(5_000))
    job = flow(flows.wait_for_event("go") | flows.child(large), name="job")
    stuck = world.step("stuck", lambda _: object())
    node = await world.start(job, large, stuck, retention="1min")
    submitted = await world.client.submit(job)
    for name in ("unread", "go"):
        await world.client.send_event(submitted.id, name, key="once")
    await submitted
    await asyncio.sleep(55)
    assert await world.status(submitted) == "done"
    await asyncio.sleep(10)
    assert [key[:1] for key in world.sim.store().table.rows] == [b"e"]
    paused = await world.client.submit(stuck, timeout=5)
    await asyncio.sleep(70)
    await world.stop(node)
    assert await world.status(paused) == "paused"
    assert (await world.client.cancel(paused.id)).status == "cancelled"


async def test_settings_that_a_durable_function_cannot_apply_are_not_dropped_in_silence():
    @flow(requires="gpu")
    async def train(): ...

    async def job():
        await train()
        await train()

    with pytest.raises(ConfigError, match="give the isolation to those"):
        DurableEngine(":memory:", [flow(job, durable=True, isolation="process")])
    with pytest.raises(ConfigError, match="'train' requires gpu"):
        await DurableEngine(":memory:", [flow(job, durable=True)]).start()


def test_a_caller_who_waits_for_a_job_that_no_engine_has_is_told_once(caplog):
    async def main():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(DurableEngine(":memory:").execute("missing"), 20)

    run_virtual(main())
    assert caplog.text.count("flow 'missing' is not registered") == 1


def test_a_caller_of_an_old_job_gives_a_worker_time_to_start_before_it_warns(caplog):
    async def main():
        job = await DurableEngine(":memory:").submit("missing")
        await asyncio.sleep(60)
        for warnings in (0, 1):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(job, 4)
            assert caplog.text.count("is not registered") == warnings

    run_virtual(main())


@simulated
async def test_a_damaged_row_is_one_clear_error_and_hides_no_other_job(world):
    for job_id in ("damaged", "intact"):
        await world.client.submit("job", id=job_id)
    rows, key = world.sim.store().table.rows, keys.head("damaged")
    rows[key] = rows[key]._replace(value=b"\xc1")
    with pytest.raises(ConfigError, match="damaged row"):
        await world.client.describe("damaged")
    assert [each.id for each in await world.client.jobs()] == ["intact"]


async def test_the_status_of_a_job_that_was_not_read_yet_is_unknown():
    async with DurableEngine(":memory:", {"one": lambda: 1}) as engine:
        await engine.execute("one", id="a")
        job = engine.job("a")
        assert job.status == "unknown"
        await job
        assert job.status == "done"

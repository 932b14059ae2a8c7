"""Queues whose limits change, whose jobs are due together, or that get bursts of `if_queued`."""

import asyncio
from datetime import UTC, datetime

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.flows.durations import parse_rate
from holon_actors.persistence.rows import QueueState, keys, pack
from tests.durable.kit import CountingStore, all_rows, simulated


def inputs(world):
    return [value for _, value in world.ran]


async def in_seconds(world, seconds):
    return datetime.fromtimestamp((await world.sim.store().read([])).now + seconds, UTC)


# --- changed limits ---


@pytest.mark.parametrize(
    ("option", "old", "new", "started"),
    [
        ("key_rate", "2/h", "5/h", 5),
        ("key_rate", "2/h", "1/s", 8),
        ("key_rate", "2/h", None, 8),
        ("key_rate", "2/min", "1/h", 2),
        ("key_concurrency", 2, 5, 5),
        ("key_concurrency", 2, None, 8),
    ],
)
@pytest.mark.parametrize("overlaps", [False, True])
@simulated
async def test_a_changed_limit_of_keys_applies_soon(world, option, old, new, started, overlaps):
    body = world.step("step") | flows.sleep("1d")
    key = "long" * 40
    node = await world.start(flow(body, name="job", **{option: old}))
    await world.client.submit_many("job", range(4), key=key)
    await asyncio.sleep(3)
    if overlaps:
        await world.start(flow(body, name="job", **{option: new}))
        await asyncio.sleep(3)
    await world.engines[node].submit_many("job", range(4), key=key)
    await asyncio.sleep(1)
    await world.stop(node)
    if not overlaps:
        await world.start(flow(body, name="job", **{option: new}))
    await asyncio.sleep(40)
    assert world.runs["step"] == started


@pytest.mark.parametrize(
    ("option", "old", "new", "started"),
    [
        ("global_rate", "2/h", "5/s", 8),
        ("global_rate", "2/h", None, 8),
        ("global_concurrency", 2, 5, 5),
        ("global_concurrency", 2, None, 8),
        ("global_concurrency", 2, 1, 1),
    ],
)
@simulated
async def test_a_changed_global_limit_applies_soon(world, option, old, new, started):
    node = await world.start(world.step("step", seconds=100, **{option: old}))
    await world.client.submit_many("step", range(8))
    await asyncio.sleep(5)
    await world.stop(node, timeout=1)
    world.ran.clear()
    await world.start(world.step("step", seconds=100, **{option: new}))
    await asyncio.sleep(10)
    assert world.runs["step"] == started


def test_a_queue_of_0_3_0_has_used_up_at_most_one_burst_of_a_new_rate():
    state = QueueState.of(pack(None, "key_rate", 100.0, 3_700.0))
    assert state.paced_by(parse_rate("20/h")) == 3_700
    assert state.paced_by(parse_rate("20/s")) == 101


# --- order ---


@pytest.mark.slow
@simulated
async def test_equal_due_times_keep_the_order_of_all_kinds_of_submits(world):
    step = world.step("step", key_concurrency=1)
    options = {"key": "a", "delay": await in_seconds(world, 20)}

    @flow(durable=True)
    async def parent(numbers):
        for number in numbers:
            await flows.submit(step, number, **options)

    await world.start(step, parent)
    await (await world.client.submit(step, "cancelled", **options)).cancel()
    await world.client.submit_many(step, range(5), **options)
    for number in range(5, 10):
        await DurableEngine(world.sim.store()).submit(step, number, **options)
    await world.client.submit(step, 10, if_queued="replace", **options)
    await world.client.execute(parent, [11, 12, 13, 14])
    await asyncio.sleep(120)
    assert inputs(world) == [*range(15)]
    assert not [key for key in await all_rows(world) if b"r" + keys.RANKS in key]


@pytest.mark.parametrize(("key", "pages"), [("a", 0), ("a", 16), (None, 16)])
@simulated
async def test_a_due_job_behind_many_timers_is_not_overtaken(world, monkeypatch, key, pages):
    monkeypatch.setattr("holon_actors.durable.claiming.waking._PAGE", 4)
    monkeypatch.setattr("holon_actors.durable.claiming.waking._CATCH_UP_PAGES", pages)
    step = world.step("step", key_concurrency=1)
    await world.client.submit_many("other", range(30), delay=1)
    await world.client.submit(step, "first", key=key, delay=2)
    await asyncio.sleep(3)
    await world.client.submit(step, "second", key=key)
    await world.start(step, max_concurrency=1)
    await world.until_ran("step", 2)
    assert inputs(world) == ["first", "second"]


# --- if_queued ---


@pytest.mark.parametrize(("first_delay", "runs_at"), [(200, 105), (103, 103)])
@simulated
async def test_replace_runs_a_job_early_only_if_it_was_due_earlier(world, first_delay, runs_at):
    step = world.step("step", lambda _: round(world.sim.time()))
    await world.start(step)
    await world.client.submit(step, key="a", if_queued="replace", delay=first_delay)
    await asyncio.sleep(100)
    assert await world.client.execute(step, key="a", if_queued="replace", delay=5) == runs_at


class YieldingStore(CountingStore):
    async def commit(self, writes):
        await asyncio.sleep(0)
        return await super().commit(writes)


@pytest.mark.parametrize("mode", ["skip", "replace"])
@pytest.mark.parametrize("client_count", [1, 4])
async def test_a_burst_of_one_key_shares_its_commits(mode, client_count):
    store = YieldingStore()
    clients = [DurableEngine(store) for _ in range(client_count)] * (300 // client_count)
    jobs = await asyncio.gather(*(c.submit("job", 1, key="a", if_queued=mode) for c in clients))
    assert len({job.id for job in jobs}) == await clients[0].count() == 1
    assert store.commits <= 2 * client_count**2


@simulated
async def test_the_last_of_a_burst_wins_although_earlier_callers_are_cancelled(world):
    async def submit(number):
        await asyncio.sleep(number * 1e-5)
        return await world.client.submit("step", number, key="a", if_queued="replace")

    submits = [asyncio.create_task(submit(number)) for number in range(40)]
    for each in submits[:20]:
        await asyncio.sleep(0.001)
        each.cancel()
    jobs = await asyncio.gather(*submits[20:])
    await world.start(world.step("step"))
    assert set(await asyncio.gather(*jobs)) == {39}
    assert inputs(world) == [39]

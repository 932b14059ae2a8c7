"""The metrics of durable engines."""

from __future__ import annotations

import asyncio

from holon_actors import flows
from holon_actors.actors.metrics import read_system
from holon_actors.durable import Schedule, metrics
from tests.durable.bank import Account, Deposit
from tests.durable.kit import durable, simulated


async def scraped(world, node):
    """Return the readings of a node, once it has counted the jobs of the store."""
    read_system(world.engines[node].system)
    await asyncio.sleep(3)
    return read_system(world.engines[node].system)


@simulated
async def test_engines_report_the_jobs_of_the_store_and_count_their_own(world):
    @durable
    async def job(kind: str) -> None:
        if kind == "pause":
            await asyncio.to_thread(print)
        if kind == "wait":
            await flows.wait_for_event("go", int)

    nodes = [await world.start(job), await world.start(job)]
    for at, kind in enumerate(["end", "end", "pause", "wait"]):
        await world.client.submit(job, kind, id=str(at))
    await world.client.send_event("3", "go", "no number")
    await world.client.submit("unknown")
    await world.client.submit("later", delay="1h")
    await asyncio.sleep(20)
    readings = await scraped(world, nodes[0])
    readings.take(await scraped(world, nodes[1]))
    assert {labels: n for labels, n in dict(readings)[metrics.JOBS].items() if n} == {
        ("job", "done"): 2,
        ("job", "paused"): 1,
        ("job", "waiting"): 1,
        ("unknown", "queued"): 1,
        ("later", "queued"): 1,
    }
    assert 20 < readings.value(metrics.OLDEST_DUE, "unknown") < 30
    assert readings.value(metrics.OLDEST_DUE, "job") == 0
    assert readings.value(metrics.OLDEST_DUE, "later") is None
    assert readings.value(metrics.FINISHED_JOBS, "job", "done") == 2
    assert readings.value(metrics.PAUSED, "job", "not-a-step") == 1
    assert readings.value(metrics.INVALID_EVENTS, "job") == 1
    assert sum(readings.value(metrics.COMMIT_SECONDS).counts) > 4


@simulated
async def test_the_oldest_job_is_found_behind_many_with_a_higher_priority(world, monkeypatch):
    monkeypatch.setattr(metrics, "_QUEUE_PAGE", 2)
    node = await world.start(world.step("other"))
    await world.client.submit("unknown", priority=-1)
    await asyncio.sleep(10)
    for _ in range(5):
        await world.client.submit("unknown")
    assert (await scraped(world, node)).value(metrics.OLDEST_DUE, "unknown") > 10


@simulated
async def test_jobs_are_counted_only_while_there_are_scrapes_and_up_to_a_limit(world, monkeypatch):
    monkeypatch.setattr(metrics, "_UNREAD_S", 10)
    monkeypatch.setattr(metrics, "FINISHED_COUNTED", 2)
    step = world.step("step")
    node = await world.start(step)
    for _ in range(3):
        await world.client.execute(step)
    for _ in range(2):
        await asyncio.sleep(15)
        assert read_system(world.engines[node].system).value(metrics.JOBS, "step", "done") is None
        assert (await scraped(world, node)).value(metrics.JOBS, "step", "done") == 2


@simulated
async def test_an_outage_and_the_times_that_it_misses_are_reported(world):
    node = await world.start(schedules=[Schedule(world.step("tick"), every="2s")])
    assert (await scraped(world, node)).value(metrics.UNAVAILABLE) == 0
    world.sim.network.partition([node], ["store"])
    await asyncio.sleep(7)
    assert (await scraped(world, node)).value(metrics.UNAVAILABLE) == 1
    world.sim.network.heal()
    await asyncio.sleep(12)
    readings = await scraped(world, node)
    assert readings.value(metrics.UNAVAILABLE) == 0
    assert readings.value(metrics.MISSED, "tick") == (await world.client.schedules())[0].missed > 2


@simulated
async def test_a_host_reports_the_dead_letters_in_its_store(world):
    node = await world.start(entities=[Account])
    await world.client.ref(Account, "ada").ask(Deposit(1))
    await world.client.ref(Account, "bob").send("reject")
    await asyncio.sleep(1)
    readings = await scraped(world, node)
    assert readings.value(metrics.DEAD_LETTERS) == 1


@simulated
async def test_the_queue_of_a_flow_includes_the_jobs_that_keys_and_limits_hold_back(world):
    keyed = world.step("keyed", seconds=500, key_concurrency=1)
    limited = world.step("limited", seconds=500, max_concurrency=1)
    node = await world.start(keyed, limited)
    for _ in range(4):
        await world.client.submit(keyed, key="a")
        await world.client.submit(limited)
    await world.client.submit(limited, delay="1h")
    await asyncio.sleep(20)
    readings = await scraped(world, node)
    for name in ("keyed", "limited"):
        assert readings.value(metrics.QUEUE_LENGTH, name) == 3
        assert 18 < readings.value(metrics.OLDEST_DUE, name) < 30

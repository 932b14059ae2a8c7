"""Engines of a large fleet share the polls, and still start and take over jobs in time."""

import asyncio
import math
from unittest.mock import patch

import pytest

from holon_actors import flow, flows
from holon_actors.durable.claiming import next_jobs
from holon_actors.durable.claiming.plan import IDLE_POLL_S, Rotation, next_spread
from holon_actors.durable.claiming.sharing import Demand, priority_left_to_others
from tests.durable.kit import simulated

ENGINES = 8
ROUND_S = 0.25  # in which each of them is on duty once


async def start_fleet(world, *registered, size=ENGINES, **options):
    nodes = [await world.start(*registered, **options) for _ in range(size)]
    await asyncio.sleep(3)
    return nodes


async def longest_start(world, name, **options):
    """Return the longest wait of some jobs, which are submitted all through a rotation."""
    waits = []
    for _ in range(6):
        await asyncio.sleep(ROUND_S * 1.13)
        times, started = world.runs.get(name, 0) + 1, world.sim.time()
        await world.client.submit(name, **options)
        while world.runs.get(name, 0) < times:  # noqa: ASYNC110  # the time is virtual
            await asyncio.sleep(0.005)
        waits.append(world.sim.time() - started)
    return max(waits)


def test_one_engine_is_on_duty_at_a_time_and_one_that_missed_it_catches_up():
    rotations = [Rotation(name) for name in "abcde"]
    for rotation in rotations:
        rotation.engines = "abcde"
    for now in (100.0, 100.04, 100.11):
        assert sum(not each.wait_s(now) for each in rotations) == 1
    late = next(each for each in rotations if each.wait_s(100.0) > 0.05)
    assert [late.take_duty(100.0), late.take_duty(100.01)] == [True, False]


def test_the_order_is_strict_again_when_no_claims_are_lost():
    spread = next_spread(next_spread(1.0, 1, 1, 10), 1, 1, 10)
    assert spread == 10
    for _ in range(50):
        spread = next_spread(spread, 1, 0, 10)
    assert spread == 1


@pytest.mark.slow
@simulated
async def test_a_job_waits_for_no_engine_with_other_flows(world):
    await start_fleet(world, world.step("other"), size=4)
    await start_fleet(world, world.step("step"), size=4)
    assert await longest_start(world, "step") < 0.05
    assert await longest_start(world, "step", key="a") < 0.1
    assert await longest_start(world, "step", delay=0.3) < 0.4


@pytest.mark.slow
@simulated
async def test_a_job_waits_for_no_full_engine(world):
    await start_fleet(world, world.step("long", seconds=99), world.step("step"), max_concurrency=1)
    await world.client.submit_many("long", range(ENGINES - 1))
    await asyncio.sleep(6)
    assert await longest_start(world, "step") < 0.05


@pytest.mark.slow
@simulated
async def test_jobs_wait_less_than_a_rotation_for_dead_engines(world):
    for node in (await start_fleet(world, world.step("step")))[1:]:
        world.sim.crash(node)
    assert await longest_start(world, "step") < ROUND_S + 0.05
    assert await longest_start(world, "step", key="a") < 2 * ROUND_S + 0.05


@pytest.mark.slow
@simulated
async def test_the_last_engine_takes_over_within_the_lease_and_two_seconds(world):
    nodes = await start_fleet(world, world.step("long", seconds=99), max_concurrency=1, lease="4s")
    jobs = await world.client.submit_many("long", range(ENGINES - 1))
    await world.until_ran("long", len(jobs))
    for node in nodes:
        if world.engines[node]._runner.runs:
            world.sim.crash(node)
    await asyncio.sleep(6)
    assert world.runs["long"] == len(jobs) + 1


@simulated
async def test_all_engines_know_a_new_one_within_a_poll(world):
    nodes = await start_fleet(world, world.step("step"))
    await world.start(world.step("new"))
    await asyncio.sleep(ROUND_S + 0.05)
    assert all(world.engines[node]._runner.fleet.peers.has("new") for node in nodes)


@pytest.mark.slow
@simulated
async def test_an_event_reaches_the_owner_of_its_job_at_once(world):
    @flow(durable=True)
    async def waiter() -> int:
        return await flows.wait_for_event("go", int)

    await start_fleet(world, waiter)
    for number in range(4):
        job = await world.client.submit(waiter)
        await asyncio.sleep(0.11)
        started = world.sim.time()
        await world.client.send_event(job.id, "go", number)
        assert await job == number
        assert world.sim.time() - started < 0.06


@pytest.mark.slow
@simulated
async def test_engines_that_compete_start_jobs_by_priority(world):
    high, low = world.step("high", seconds=1), world.step("low", seconds=1)
    await world.client.submit_many("low", range(40))
    await world.client.submit_many("high", range(40), priority=1)
    await asyncio.gather(*(world.start(high, low, max_concurrency=2) for _ in range(ENGINES)))
    await world.until_ran("low")
    assert world.runs["high"] > 40 - 2 * ENGINES
    await world.until_ran("low", 40)
    assert world.runs == {"high": 40, "low": 40}


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"global_concurrency": 1}, {"global_rate": "2/s"}])
@pytest.mark.parametrize("is_full_first", [True, False])
@simulated
async def test_full_engines_leave_a_global_limit_to_the_others(world, limit, is_full_first):
    step, long = world.step("step", seconds=0.5, **limit), world.step("long", seconds=999)
    await start_fleet(world, step, long, size=2, max_concurrency=1)
    if is_full_first:
        await world.client.submit_many("long", range(2))
    jobs = await world.client.submit_many("step", range(8))
    await asyncio.sleep(0.7)
    await world.client.submit_many("long", range(2), priority=1)
    await asyncio.sleep(3)
    await world.start(step)
    async with asyncio.timeout(15):
        assert [await job for job in jobs] == [*range(8)]
    assert world.runs["step"] == 8


@pytest.mark.parametrize("key", [None, "a"])
@simulated
async def test_new_jobs_do_not_wait_for_the_last_version_while_it_shuts_down(world, key):
    await start_fleet(world, world.step("step", version="1"), size=4)
    (newest,) = await start_fleet(world, world.step("step", seconds=20, version="2"), size=1)
    slow = await world.client.submit("step", 2)
    await world.until_ran("step")
    stopping = asyncio.create_task(world.stop(newest, 60))
    async with asyncio.timeout(2):
        assert await (await world.client.submit("step", 1, key=key)) == 1
    await stopping
    assert (await slow, world.runs["step"]) == (2, 2)


LIMITS = [{"global_concurrency": 4}, {"global_rate": "20/s"}]  # as quick, for jobs of 0.2 s


def with_limited_step(world, limit):
    step = world.step("step", seconds=0.2, **limit)

    @flow(name="outer", durable=True)
    async def outer(number: int) -> None:
        await step(number)

    return outer


def owners_of_jobs(world, nodes):
    return [node for node in nodes if world.engines[node]._runner.runs]


def test_a_round_of_duties_costs_no_second_idle_poll():
    rotation = Rotation(0)
    rotation.engines = range(32)
    assert max(rotation.wait_s(step / 100) for step in range(100)) < IDLE_POLL_S


@pytest.mark.parametrize(
    ("engine", "waiters", "priority"),
    [("a", 1, 5), ("a", 2, 0), ("a", 3, -math.inf), ("b", 1, -math.inf), ("c", 1, 0)],
)
def test_jobs_are_left_to_enough_engines_that_wait_for_their_limit(engine, waiters, priority):
    demands = [Demand(*each, 1, None, 9.0) for each in (("b", 0), ("c", 5), ("c", 0))]
    assert priority_left_to_others(engine, waiters, demands) == priority


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("limit", LIMITS)
@simulated
async def test_another_engine_waits_for_a_global_limit_when_the_only_one_dies(world, limit):
    nodes = await start_fleet(world, world.step("step", seconds=0.2, **limit), size=5, lease="4s")
    await world.client.submit_many("step", range(100))
    await asyncio.sleep(1.5)
    (owner,) = owners_of_jobs(world, nodes)
    world.sim.crash(owner)
    async with asyncio.timeout(6):
        await world.until_ran("step", world.runs["step"] + 5)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("limit", LIMITS)
@simulated
async def test_an_urgent_job_is_not_left_behind_the_backlog_of_a_global_limit(world, limit):
    await start_fleet(world, world.step("step", seconds=0.2, **limit), size=5, max_concurrency=8)
    await world.client.submit_many("step", range(60))
    await asyncio.sleep(0.7)
    async with asyncio.timeout(0.8):
        assert await (await world.client.submit("step", -1, priority=1)) == -1


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"global_concurrency": 10}, {"global_rate": "5/s"}])
@simulated
async def test_engines_join_until_they_fill_a_global_limit(world, limit):
    await start_fleet(world, world.step("step", seconds=2, **limit), size=6, max_concurrency=2)
    await world.client.submit_many("step", range(20))
    async with asyncio.timeout(6):  # one engine would take 18 s
        await world.until_ran("step", 20)


@pytest.mark.slow
@simulated
async def test_a_job_is_not_left_to_an_engine_that_is_full_of_steps_with_its_limit(world):
    step = world.step("step", seconds=0.3, global_concurrency=2)

    @flow(name="wide", durable=True)
    async def wide(count: int) -> None:
        await asyncio.gather(*map(step, range(count)))

    await start_fleet(world, step, wide, size=4, max_concurrency=2)
    await world.client.submit("wide", 100)  # for 15 s
    await asyncio.sleep(1)
    async with asyncio.timeout(5):
        assert await (await world.client.submit("step", -1)) == -1


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("limit", LIMITS)
@simulated
async def test_another_engine_waits_for_the_limit_of_a_step_when_the_only_one_dies(world, limit):
    nodes = await start_fleet(world, with_limited_step(world, limit), size=4, lease="4s")
    await world.client.submit_many("outer", range(100))
    await asyncio.sleep(2.5)
    for owner in owners_of_jobs(world, nodes):
        world.sim.crash(owner)
    async with asyncio.timeout(6):
        await world.until_ran("step", world.runs["step"] + 5)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("limit", LIMITS)
@simulated
async def test_an_engine_claims_a_job_to_learn_its_limit_only_if_no_other_waits(world, limit):
    nodes = await start_fleet(world, with_limited_step(world, limit), lease="4s")
    await world.client.submit_many("outer", range(200))
    await asyncio.sleep(4)
    informed = [node for node in nodes if world.engines[node]._runner.steps.limits.by_name]
    assert len(informed) <= ENGINES / 2
    for node in informed:
        world.sim.crash(node)
    async with asyncio.timeout(6):
        await world.until_ran("step", world.runs["step"] + 5)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"global_concurrency": 2}, {"global_rate": "200/s"}])
@simulated
async def test_a_small_engine_keeps_a_quick_limit_in_use(world, limit):
    await world.start(world.step("step", seconds=0.01, **limit), max_concurrency=4)
    await world.client.submit_many("step", range(300))
    async with asyncio.timeout(4):  # a few jobs for each regular poll would take twice as long
        await world.until_ran("step", 300)


@pytest.mark.slow
@simulated
async def test_two_engines_lose_few_claims_in_a_backlog(world):
    step = world.step("step")
    jobs = await world.client.submit_many(step, range(2_000))

    with patch.object(next_jobs, "next_spread", wraps=next_spread) as adjusted:
        await asyncio.gather(*(world.start(step, max_concurrency=100) for _ in range(2)))
        await jobs[-1]

    lost_claims = sum(lost for _, _, lost, _ in (call.args for call in adjusted.call_args_list))
    assert lost_claims < 500


@pytest.mark.slow
@simulated
async def test_the_share_of_a_full_engine_does_not_wait_for_the_end_of_a_backlog(world):
    order = []
    release = asyncio.Event()

    async def quick(number: int) -> None:
        order.append(number)

    async def stuck(number: int) -> None:
        await release.wait()

    jobs = await world.client.submit_many("step", range(1_000))
    await asyncio.gather(
        *(world.start(flow(run, name="step"), max_concurrency=10) for run in (stuck, quick))
    )
    await asyncio.sleep(60)
    release.set()
    await asyncio.gather(*jobs)

    assert len(order) == 990
    assert max(position - number for position, number in enumerate(order)) < 400

"""An engine with few slots reads its next jobs ahead, and still starts the right ones."""

import asyncio
import random
from collections import Counter

import pytest

from holon_actors.durable.claiming import read_ahead
from holon_actors.durable.host.job_runner import JobRunner
from tests.durable.kit import simulated
from tests.support.soak import runs

JOB_S = 0.02


@pytest.fixture
def claimed(monkeypatch):
    """The numbers of the claimed jobs. Those of one commit may call their steps in any order."""
    numbers = []
    claim = JobRunner.claim

    def noted_claim(runner, job):
        numbers.append(int(job.head.id))
        return claim(runner, job)

    monkeypatch.setattr(JobRunner, "claim", noted_claim)
    return numbers


def count_requests(world):
    """Count the store's reads, the rows that they return, and its commits, from now on."""
    counts = Counter()
    table = world.sim.store().table
    read, commit = table.read, table.commit

    def counted_read(*arguments):
        snapshot = read(*arguments)
        counts.update(requests=1, rows=sum(map(len, snapshot.rows)))
        return snapshot

    table.read = counted_read
    table.commit = lambda writes: counts.update(requests=1) or commit(writes)
    return counts


async def until_started(world, count):
    while len(world.ran) < count:  # noqa: ASYNC110  # the time is virtual
        await asyncio.sleep(0.002)


async def busy_engine(world, *others):
    """Return an engine with two slots that has read ahead in a backlog of 60 jobs."""
    await world.client.submit_many("step", range(60), id=str)
    node = await world.start(world.step("step", seconds=JOB_S), *others, max_concurrency=2)
    await until_started(world, 24)
    await asyncio.sleep(JOB_S / 4)
    engine = world.engines[node]
    assert len(jobs_ahead(engine)) >= 4
    return engine


def jobs_ahead(engine):
    return [job.id for job in engine._runner._read_ahead._heads]


def inputs(world):
    return [value for _, value in world.ran]


@pytest.mark.slow
@simulated
async def test_an_empty_job_takes_less_than_half_a_request(world):
    await world.client.submit_many("step", range(600))
    await world.start(world.step("step"), max_concurrency=8)
    await until_started(world, 100)
    counts = count_requests(world)
    await until_started(world, 600)
    assert sorted(inputs(world)) == [*range(600)]
    assert counts["requests"] < 500 / 2


@pytest.mark.parametrize("removal", ["cancel", "terminate", "delete"])
@simulated
async def test_a_job_that_is_removed_after_its_read_never_starts(world, removal):
    engine = await busy_engine(world)
    removed = jobs_ahead(engine)[3]
    if removal == "delete":
        await world.client.cancel(removed)
    await getattr(world.client, removal)(removed)
    await asyncio.sleep(2)
    assert sorted(inputs(world)) == [number for number in range(60) if str(number) != removed]


@simulated
async def test_a_higher_priority_is_noticed_in_time_without_a_notification(world):
    await busy_engine(world)
    world.sim.store().notify = lambda signals: None
    await world.client.submit("step", "urgent", priority=1)
    await asyncio.sleep(0.1 + JOB_S)
    assert "urgent" in inputs(world)


@pytest.mark.parametrize("call", ["submit", "submit_many"])
@simulated
async def test_a_higher_priority_from_the_same_engine_gets_the_next_slot(world, call):
    engine = await busy_engine(world, world.step("urgent"))
    await getattr(engine, call)("urgent", [0], priority=1)
    started = len(world.ran)
    await until_started(world, started + 1)
    assert world.ran[started][0] == "urgent"


@simulated
async def test_a_key_gets_its_turns_within_a_backlog(world):
    await busy_engine(world)
    await world.client.submit_many("step", ["first", "second"], key="customer")
    await until_started(world, 45)
    assert [value for value in inputs(world) if isinstance(value, str)] == ["first", "second"]


@pytest.mark.parametrize("is_own", [True, False])
@simulated
async def test_a_suspension_holds_the_jobs_that_were_read_ahead(world, is_own):
    engine = await busy_engine(world)
    await (engine if is_own else world.client).suspend("step")
    await asyncio.sleep(0.005 if is_own else 0.105)
    started = len(world.ran)
    await asyncio.sleep(2)
    assert len(world.ran) == started < 60
    assert not jobs_ahead(engine)


@simulated
async def test_a_crash_leaves_the_jobs_that_were_read_ahead_queued(world):
    engine = await busy_engine(world)
    ahead = jobs_ahead(engine)
    world.sim.crash("node-0")
    assert {await world.status(world.client.job(job_id)) for job_id in ahead} == {"queued"}


@pytest.mark.slow
@simulated
async def test_engines_share_a_backlog_evenly_and_stay_busy(world):
    started_on = Counter()
    for name in "abc":
        step = world.step("step", lambda _, name=name: started_on.update(name), seconds=0.05)
        await world.start(step, max_concurrency=4)
    await asyncio.sleep(1)
    await world.client.submit_many("step", range(480))
    await asyncio.sleep(480 * 0.05 / 12 / 0.85)
    assert sorted(inputs(world)) == [*range(480)]
    assert min(started_on.values()) > 140


@simulated
async def test_the_heads_in_memory_are_bounded_in_bytes(world, monkeypatch):
    monkeypatch.setattr(read_ahead, "_BYTES_MAX", 10_000)
    await world.client.submit_many("step", ["x" * 4_000] * 40)
    engine = world.engines[await world.start(world.step("step", seconds=JOB_S), max_concurrency=2)]
    sizes = []
    for count in range(1, 41):
        await until_started(world, count)
        sizes.append(len(jobs_ahead(engine)))
    assert max(sizes) == 3


@simulated
async def test_a_full_engine_does_not_poll_for_each_submit(world):
    await world.client.submit_many("step", range(3))
    await world.start(world.step("step", seconds=99), max_concurrency=1)
    await asyncio.sleep(1)
    counts = count_requests(world)
    for _ in range(50):
        await world.client.submit("step")
        await asyncio.sleep(0.01)
    of_client = 2 * 50
    assert counts["requests"] - of_client < 15


@pytest.mark.matrix("100")
@pytest.mark.slow
@pytest.mark.parametrize("slots", [8, 100])
@simulated
async def test_a_backlog_of_many_flows_costs_about_as_much_as_one_of_a_single_flow(world, slots):
    steps = [world.step(f"step-{number}", seconds=JOB_S) for number in range(20)]
    counts = count_requests(world)
    costs = []
    for flow_count in (1, 20):
        world.ran.clear()
        for number in range(500):
            await world.client.submit(steps[number % flow_count], number)
        node = await world.start(*steps, max_concurrency=slots)
        await until_started(world, 1)
        counts.clear()
        await until_started(world, 500)
        costs.append(counts.copy())
        await world.stop(node)
        assert sorted(inputs(world)) == [*range(500)]
    # With few slots, either number of requests varies by half with the order of events.
    assert costs[1]["requests"] <= 2 * costs[0]["requests"]
    assert costs[1]["rows"] <= 2 * costs[0]["rows"]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(runs(60, quick=4)))
@simulated
async def test_jobs_of_any_flows_and_versions_start_by_priority_and_then_by_age(
    world, seed, claimed
):
    rng = random.Random(seed)
    steps = [
        world.step(f"step-{number}", seconds=JOB_S, version=version)
        for number in range(rng.choice([1, 4, 12]))
        for version in rng.choice([["1"], ["1", "2"]])
    ]
    priorities = []
    while len(priorities) < 120:
        step, priority = rng.choice(steps), rng.choice([0, 0, 1])
        numbers = range(len(priorities), len(priorities) + rng.choice([1, 1, 3, 20]))
        await world.client.submit_many(
            rng.choice([step, step.meta.name]), numbers, id=str, priority=priority
        )
        priorities += [priority] * len(numbers)
    slots = rng.choice([1, 3, 8])
    await world.start(*steps, max_concurrency=slots)
    await until_started(world, len(priorities))

    def urgent_first(numbers):
        return sorted(numbers, key=lambda number: -priorities[number])

    expected = urgent_first(range(len(priorities)))
    assert urgent_first(claimed) == expected
    # Jobs of two priorities may alternate within a commit.
    assert all(abs(claimed.index(number) - at) < slots for at, number in enumerate(expected))

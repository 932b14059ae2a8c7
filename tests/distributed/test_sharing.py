"""How jobs share workers when their tasks are uneven, slow or waiting, in virtual time."""

from __future__ import annotations

import asyncio
import heapq
from collections import Counter
from contextlib import aclosing
from itertools import count

import pytest

from holon_actors import flow
from holon_actors.distributed import Coordinator, CoordinatorClient
from holon_actors.distributed.nested_jobs import current_nesting
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster, this_worker, working


@flow
async def nap(seconds: float) -> str:
    await asyncio.sleep(seconds)
    return this_worker()


@flow
async def report(seconds: float) -> str:
    await asyncio.sleep(seconds)
    return this_worker()


async def collect(results):
    return [each async for each in results]


def pool_time(items, slots):
    """Return how long a pool takes that hands out one task at a time."""
    ends = [0.0] * slots
    for seconds in items:
        heapq.heapreplace(ends, ends[0] + seconds)
    return max(ends)


@pytest.mark.parametrize("seconds", [0.0001, 1.0])
def test_a_job_of_another_flow_runs_soon_beside_an_endless_map(seconds):
    async def scenario(sim, coordinator):
        async with aclosing(coordinator.map(nap, (seconds for _ in count()))) as endless:
            for _ in range(5):
                await anext(endless)
            reading = asyncio.create_task(collect(endless))
            began = sim.time()
            await coordinator.execute(report, 0.0)
            assert sim.time() - began < 0.2 + seconds
            reading.cancel()
            await asyncio.wait([reading])

    run_cluster(scenario, [nap, report], workers=1, slots=1)


@pytest.mark.slow
def test_short_tasks_keep_half_of_the_slots_beside_long_ones():
    async def scenario(sim, coordinator):
        long = await coordinator.submit(nap, [10.0] * 40, each=True)
        began = sim.time()
        await collect(coordinator.map(report, [0.5] * 100))
        assert sim.time() - began < 10 + 50 / 2 + 1
        long.cancel()

    run_cluster(scenario, [nap, report], workers=2, slots=2)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("ordered", [True, False])
@pytest.mark.parametrize(
    ("items", "share"),
    [
        ([0.0001] * 500 + [5.0] * 10, 0.9),
        (([10.0] + [0.1] * 100) * 2, 0.98),
        ([0.0] * 300 + [0.4] * 30 + [0.0] * 300, 0.85),
    ],
    ids=["slow after quick", "slow before many", "slow among quick"],
)
def test_uneven_tasks_take_about_as_long_as_in_an_ideal_pool(items, share, ordered):
    async def scenario(sim, coordinator):
        began = sim.time()
        assert len(await collect(coordinator.map(nap, items, ordered=ordered))) == len(items)
        assert pool_time(items, 2) / (sim.time() - began) > share

    run_cluster(scenario, [nap], workers=2, slots=1)


def test_tasks_that_were_given_back_run_once_also_if_they_may_not_repeat():
    ran = Counter()

    @flow(idempotent=False)
    async def charge(number: int) -> str:
        ran[number] += 1
        await asyncio.sleep(2.0 if 200 <= number < 212 else 0.0)
        return this_worker()

    async def scenario(sim, coordinator):
        workers = await collect(coordinator.map(charge, range(400)))
        assert ran == Counter(range(400))
        assert max(Counter(workers[200:212]).values()) <= 5

    run_cluster(scenario, [charge], workers=3, slots=1)


@pytest.mark.slow
def test_tiny_jobs_are_sent_ahead_and_come_back_if_they_turn_out_slow():
    async def scenario(sim, coordinator):
        for _ in range(5):
            await coordinator.execute(nap, 0.0)
        slow = [await coordinator.submit(nap, 10.0) for _ in range(20)]
        scheduler = coordinator._runner.scheduler
        assert len(scheduler.assignments) == 20
        await asyncio.sleep(1.0)
        assert len(scheduler.assignments) == 2
        began = sim.time()
        await coordinator.execute(report, 0.0)
        assert sim.time() - began < 10
        assert sorted(Counter(await asyncio.gather(*slow)).values()) == [10, 10]

    run_cluster(scenario, [nap, report], workers=2, slots=1)


def test_jobs_that_may_not_repeat_are_not_sent_ahead():
    once = flow(nap, name="once", idempotent=False)

    async def scenario(sim, coordinator):
        await coordinator.execute(once, 0.0)
        for _ in range(5):
            await coordinator.submit(once, 10.0)
        assert len(coordinator._runner.scheduler.assignments) == 1

    run_cluster(scenario, [once], workers=1, slots=1)


@pytest.mark.slow
def test_a_slot_that_a_cancelled_task_still_uses_gets_no_new_tasks():
    @flow
    async def stubborn(seconds: float) -> None:
        try:
            await asyncio.sleep(seconds)
        except asyncio.CancelledError:
            await asyncio.sleep(seconds)  # as a thread goes on

    async def scenario(sim, coordinator):
        job = await coordinator.submit(stubborn, 100.0)
        await asyncio.sleep(1.0)
        await coordinator.cancel(job.id)
        began = sim.time()
        assert len({await coordinator.execute(nap, 0.0) for _ in range(20)}) == 1
        assert sim.time() - began < 1.0
        await asyncio.sleep(101.0)
        assert len(set(await collect(coordinator.map(nap, [1.0, 1.0])))) == 2

    run_cluster(scenario, [nap, stubborn], workers=2, slots=1)


@pytest.mark.slow
def test_a_task_that_waits_for_the_limit_of_its_flow_moves_to_an_idle_worker():
    single = flow(nap, name="single", max_concurrency=1)

    async def scenario(sim, coordinator):
        sim.crash("w2")
        await asyncio.sleep(3.0)
        jobs = [await coordinator.submit(single, 60.0) for _ in range(2)]
        sim.restart("w2")
        assert set(await asyncio.gather(*jobs)) == {"w1", "w2"}

    run_cluster(scenario, [single], workers=2, slots=4)


@pytest.mark.slow
def test_tasks_with_one_key_stay_with_their_worker_until_it_is_gone():
    async def scenario(sim, coordinator):
        sim.crash("w3")
        await asyncio.sleep(3.0)

        async def owners():
            found = {}
            for key in "abcdefgh":
                jobs = [coordinator.execute(nap, 0.3, hash_key=key) for _ in range(3)]
                mapped = collect(coordinator.map(report, [0.3] * 3, hash_key=key))
                *single, many = await asyncio.gather(*jobs, mapped)
                (found[key],) = {*single, *many}
            return found

        before = await owners()
        assert set(before.values()) == {"w1", "w2"}
        sim.restart("w3")
        await asyncio.sleep(5.0)
        assert await owners() == before
        waiting = [await coordinator.submit(nap, 5.0, hash_key="a") for _ in range(3)]
        sim.crash(before["a"])
        (heir,) = set(await asyncio.gather(*waiting))
        assert heir != before["a"]

    run_cluster(scenario, [nap, report], workers=3, slots=1)


def test_jobs_with_a_key_do_not_hold_up_other_jobs_of_their_flow():
    async def scenario(sim, coordinator):
        for _ in range(3):
            await coordinator.submit(nap, 100.0, hash_key="a")
        began = sim.time()
        await coordinator.execute(nap, 0.0)
        assert sim.time() - began < 1.0

    run_cluster(scenario, [nap], workers=2, slots=1)


def run_nested(scenario, served, clients, slots):
    """Run a scenario with one worker, whose tasks have `clients` of its coordinator."""

    async def run(sim):
        async def start(system):
            await working(served, slots)(system)
            for _ in range(slots):
                clients.append(CoordinatorClient(["sim://c"], system=system))
                await clients[-1].start()

        sim.node("w", start=start)
        async with Coordinator(["sim://w"], system=sim.node("c")) as coordinator:
            await scenario(coordinator)

    Simulation(1).run(run)


def test_tasks_that_wait_for_jobs_of_the_same_cluster_finish_with_one_slot():
    clients = []

    @flow
    async def fibonacci(n: int) -> int:
        return n if n < 2 else sum(await collect(clients[0].map(fibonacci, [n - 1, n - 2])))

    async def scenario(coordinator):
        assert await collect(coordinator.map(fibonacci, [5, 6, 4], timeout=60)) == [5, 8, 3]

    run_nested(scenario, [fibonacci], clients, slots=1)


def test_waiting_tasks_that_cannot_free_their_slots_get_an_error_that_says_so():
    clients = []

    @flow
    async def parent(number: int) -> str:
        current_nesting.set(None)  # as in a worker process
        await asyncio.sleep(1)
        return await clients[number].execute(nap, 20.0)

    async def scenario(coordinator):
        assert await coordinator.execute(parent, 0) == "w"
        both = await collect(coordinator.map(parent.result(), [0, 1], timeout=60))
        (failed,) = [each for each in both if not each.is_ok]
        assert "every slot of its workers has a task that waits" in str(failed.error)

    run_nested(scenario, [parent, nap], clients, slots=2)


def test_a_job_of_a_task_that_keeps_its_slot_elsewhere_waits_for_a_full_worker():
    clients = []

    @flow
    async def parent() -> str:
        current_nesting.set(None)  # as in a worker process
        return await clients[0].execute(nap, 1.0)

    async def run(sim):
        sim.node("cpu", start=working([parent], 1))
        sim.node("gpu", start=working([nap], 1))
        async with Coordinator(["sim://cpu", "sim://gpu"], system=sim.node("c")) as coordinator:
            clients.append(coordinator)
            await coordinator.submit(nap, 30.0)
            await asyncio.sleep(1)
            assert await coordinator.execute(parent, {}) == "gpu"

    Simulation(1).run(run)


@pytest.mark.slow
def test_jobs_of_tasks_have_their_priority_so_that_few_tasks_wait_at_a_time():
    clients, waiting = [], []

    @flow
    async def parent(number: int) -> int:
        waiting.append(number)
        await clients[0].execute(nap, 0.5)
        waiting.remove(number)
        return len(waiting)

    async def scenario(coordinator):
        assert max(await coordinator.execute(parent, range(30), each=True, priority=5)) < 5

    run_nested(scenario, [parent, nap], clients, slots=1)


@pytest.mark.parametrize("each", [False, True])
def test_every_submit_with_the_same_id_gets_the_result(each):
    async def scenario(sim, coordinator):
        def submit():
            return coordinator.submit(nap, [1.0] if each else 1.0, id="once", each=each)

        unknown = coordinator.job("once")
        jobs = [*await asyncio.gather(submit(), submit()), await submit()]
        async with asyncio.timeout(5):
            assert [await job for job in jobs] == [["w1"] if each else "w1"] * 3
        assert unknown.status == "unknown"

    run_cluster(scenario, [nap], workers=1)


def test_a_busy_worker_keeps_its_tasks_gets_no_more_and_counts_no_death():
    ran = Counter()

    @flow
    async def solve(number: int) -> str:
        ran[number] += 1
        await asyncio.sleep(0.5)
        return this_worker()

    async def scenario(sim, coordinator):
        job = await coordinator.submit(solve, list(range(20)), each=True)
        await asyncio.sleep(1.2)
        sim.busy("w1", 60.0)
        await asyncio.sleep(30.0)
        assert {await coordinator.execute(nap, 0.0) for _ in range(10)} == {"w2"}
        assert len(await job) == 20
        assert (await coordinator.describe(job.id)).info.retries == 0
        assert ran == Counter(range(20))

    run_cluster(scenario, [solve, nap], workers=2, slots=2)

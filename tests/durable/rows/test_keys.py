"""Jobs with a key: the turns of queues, their limits, their order, and `if_queued`."""

import asyncio

import pytest

from holon_actors import ConfigError, current_call, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.persistence.rows import keys
from holon_actors.storage.store import Range
from tests.durable.kit import CountingStore, simulated


def inputs(world):
    return [value for _, value in world.ran]


@pytest.mark.slow
@simulated
async def test_queues_take_turns_and_jobs_without_a_key_are_one_queue(world):
    step = world.step("step", seconds=1)
    jobs = [await world.client.submit(step, key, key=key) for key in ["a"] * 9 + [None, "b"] * 3]
    await world.start(step, max_concurrency=1)
    await asyncio.gather(*jobs)
    assert inputs(world) == ["a", None, "b"] * 3 + ["a"] * 6


@pytest.mark.slow
@pytest.mark.parametrize("other", ["b", None])
@simulated
async def test_jobs_that_continue_after_a_wait_take_turns_too(world, other):
    job = flow(flows.sleep(100) | world.step("step", seconds=1), name="job")
    await world.start(job, max_concurrency=2)
    await world.client.submit_many(job, ["a"] * 50, key="a")
    await asyncio.sleep(5)
    await world.client.execute(job, other, key=other)
    assert inputs(world).index(other) < 20


@simulated
async def test_a_job_continues_although_the_limits_hold_back_a_more_urgent_one(world):
    job = flow(flows.sleep(100), name="job", key_concurrency=1, key_rate="1/d")
    await world.start(job)
    first = await world.client.submit(job, key="a")
    await world.until(first, "waiting")
    urgent = await world.client.submit(job, key="a", priority=1)
    await first
    assert await world.status(urgent) == "queued"


@pytest.mark.parametrize("places", [None, 1])
@simulated
async def test_children_in_the_place_of_their_parent_keep_the_rate(world, places):
    fetch = world.step("fetch")

    @flow(durable=True, key_concurrency=places, key_rate="1/min")
    async def crawl(links):
        await fetch(links)
        await asyncio.gather(*(flows.child(crawl)(0) for _ in range(links)))

    await world.start(crawl)
    jobs = await world.client.submit_many(crawl, [3, 0], key="host")
    await asyncio.sleep(90)
    assert world.runs["fetch"] == 2
    (child,) = await world.client.jobs(1, status="queued")
    assert (await world.client.describe(child.id)).reason == "key_rate"
    await asyncio.gather(*jobs)


@simulated
async def test_a_queue_runs_in_order_and_a_job_keeps_its_place_through_waits_and_crashes(world):
    job = flow(
        world.step("begin") | flows.sleep(100) | world.step("end"), name="job", key_concurrency=1
    )
    node = await world.start(job)
    jobs = [
        await world.client.submit(job, number, key="a", id=f"{9 - number}") for number in range(3)
    ]
    await asyncio.sleep(70)
    details = await world.client.describe(jobs[1].id)
    assert (details.info.status, details.reason) == (
        "queued",
        "key_concurrency: job '9' holds a place",
    )
    await world.replace(node, job)
    await world.start(job)
    await asyncio.gather(*jobs)
    assert world.ran == [(name, number) for number in range(3) for name in ("begin", "end")]


@simulated
async def test_priority_comes_first_and_a_resumed_job_returns_to_its_position(world):
    step = world.step("step", seconds=5, failures=1, key_concurrency=1)
    await world.start(step)
    first, *others = [await world.client.submit(step, number, key="a") for number in range(4)]
    await world.until(first, "failed")
    await world.until_ran("step", 2)
    await world.client.resume(first.id)
    await world.client.submit(step, "urgent", key="a", priority="high")
    await asyncio.gather(*others)
    assert inputs(world) == [0, 1, "urgent", 0, 2, 3]


@simulated
async def test_the_order_of_submits_does_not_depend_on_the_clocks_of_clients(world):
    step = world.step("step", key_concurrency=1)
    nodes = [await world.start(world.step("other")) for _ in range(2)]
    world.sim.skew(nodes[0], offset=3_000, drift=0.05)
    jobs = [await world.engines[nodes[at % 2]].submit("step", at, key="a") for at in range(8)]
    await world.start(step)
    await asyncio.gather(*(world.client.job(job.id) for job in jobs))
    assert inputs(world) == list(range(8))


@simulated
async def test_a_rate_limits_the_starts_of_each_queue_on_all_engines_after_a_burst(world):
    step = world.step("step", lambda _: round(world.sim.time() / 10), key_rate="2/20s")
    for _ in range(2):
        await world.start(step)
    jobs = [await world.client.submit(step, key=key) for key in "aaaaab"]
    await asyncio.sleep(1)
    assert (await world.client.describe(jobs[4].id)).reason == "key_rate"
    assert await asyncio.gather(*jobs) == [0, 0, 1, 2, 3, 0]


@simulated
async def test_a_child_inherits_the_key_and_shares_the_place_of_an_ancestor(world):
    @flow(key_concurrency=1)
    async def leaf(_):
        return current_call().job_key

    @flow(durable=True, key_concurrency=1)
    async def tree(depth):
        return await (flows.child(tree)(depth - 1) if depth else flows.child(leaf)(0))

    await world.start(tree)
    assert await world.client.execute(tree, 2, key="ada") == "ada"
    assert await world.client.execute(tree, 2) is None


@pytest.mark.slow
@pytest.mark.parametrize("resumes_parent", [False, True])
@simulated
async def test_a_child_that_is_resumed_without_its_parent_waits_for_a_place(world, resumes_parent):
    step = world.step("step", seconds=100, failures=1)

    @flow(durable=True, key_concurrency=1)
    async def tree(name):
        return await (flows.child(tree)("child") if name == "parent" else step(name))

    await world.start(tree)
    parent, other = await world.client.submit_many(tree, ["parent", "other"], key="a")
    await world.until_ran("step", 2)
    (child,) = [each for each in await world.client.jobs(status="failed") if each.id != parent.id]
    await world.client.resume(child.id)
    if resumes_parent:  # it gets the place first, and then waits for the child
        await world.client.resume(parent.id)
    await asyncio.sleep(50)
    assert inputs(world) == ["child", "other"]
    await other
    assert await world.client.job(parent.id if resumes_parent else child.id) == "child"
    assert await world.client.execute(tree, "next", key="a") == "next"
    assert inputs(world) == ["child", "other", "child", "next"]


@flow(isolation="process")
def key_in_a_process(_: None = None) -> str | None:
    return current_call().job_key


@pytest.mark.system
async def test_a_step_in_a_process_has_the_key(tmp_path):
    odd = "a'; --\x00\x01/é" + "x" * 500
    async with DurableEngine(tmp_path / "jobs.db", [key_in_a_process]) as engine:
        assert await engine.execute(key_in_a_process, key=odd) == odd


@simulated
async def test_a_queue_that_is_held_back_costs_no_read_of_its_jobs(world):
    job = flow(flows.sleep("1d"), name="job", key_concurrency=1)
    await world.start(job)
    jobs = [await world.client.submit(job, key=key) for key in "ab" * 5]
    await asyncio.sleep(1)
    table = world.sim.store().table
    seen = [
        Range(each, keys.after(each)) for each in (keys.QUEUE, keys.WAIT_LISTS, keys.KEY_MARKERS)
    ]
    assert not any(table.read(0.0, seen, ()).rows)
    await jobs[0].cancel()
    await world.until(jobs[2], "waiting")


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize(("key_count", "places"), [(10, None), (1_500, None), (300, 1)])
@simulated
async def test_quick_jobs_of_short_or_limited_queues_fill_the_batches(world, key_count, places):
    step = world.step("step", key_concurrency=places)
    await world.client.submit_many(step, range(1_500), key=lambda number: str(number % key_count))
    store, commits = world.sim.store(), []
    commit = store.commit
    store.commit = lambda writes: commits.append(len(writes)) or commit(writes)
    await world.start(step)
    await world.until_ran("step", 1_500)
    assert len(commits) < 150


@pytest.mark.slow
@simulated
async def test_behind_quick_jobs_and_their_notices_another_key_is_in_the_next_batch(world):
    step = world.step("step")
    await world.client.submit_many(step, range(3_000), key="large")
    await world.start(step, max_concurrency=50)
    await world.until_ran("step", 200)
    for key in ("small-1", "a", "small-2", "small-3"):
        await world.client.submit(step, key, key=key)
        before = len(world.ran)
        while key not in inputs(world):  # noqa: ASYNC110  # the time is virtual
            await asyncio.sleep(0.001)
        assert inputs(world).index(key) - before < 80


async def rows_read_for_claims(key_count):
    """Return the rows that an engine reads for 100 of 1,000 jobs, once each queue has its turn."""
    store, has_tickets, runs = CountingStore(), asyncio.Event(), asyncio.Queue()

    @flow
    async def work(number):
        await has_tickets.wait()
        runs.put_nowait(number)

    engine = DurableEngine(store, [work], max_concurrency=10)
    await engine.submit_many(work, range(1_000), key=lambda number: str(number % key_count))
    async with engine:
        while (await store.read([keys.under(keys.KEY_MARKERS, 1)])).rows[0]:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        store.rows_read = 0
        has_tickets.set()
        for _ in range(100):
            await runs.get()
        return store.rows_read


@pytest.mark.slow
async def test_the_rows_that_a_claim_reads_do_not_grow_with_the_number_of_keys():
    assert await rows_read_for_claims(1_000) < 2 * await rows_read_for_claims(20)


@simulated
async def test_skip_returns_the_job_that_has_not_started_also_for_clients_at_once(world):
    step = world.step("step", seconds=5)
    clients = [DurableEngine(world.sim.store()) for _ in range(4)]
    plain = await world.client.submit(step, "plain", key="a")
    submits = [each.submit(step, "first", key="a", if_queued="skip") for each in clients]
    (job_id,) = {job.id for job in await asyncio.gather(*submits)}
    assert job_id != plain.id
    assert (await world.client.submit(step, "x", key="a", if_queued="skip")).id == job_id
    await world.start(step)
    await world.until_ran("step", 2)
    assert await world.client.execute(step, "second", key="a", if_queued="skip") == "second"
    assert sorted(inputs(world)) == ["first", "plain", "second"]


@simulated
async def test_replace_postpones_a_job_to_at_most_ten_times_its_delay(world):
    step = world.step("step", lambda value: (value, round(world.sim.time())))
    await world.start(step)
    jobs = []
    for number in range(30):
        jobs.append(await world.client.submit(step, number, key="a", if_queued="replace", delay=3))
        await asyncio.sleep(1.1)
    assert len({job.id for job in jobs}) == 2
    assert [await jobs[0], await jobs[-1]] == [(27, 30), (29, 35)]


@pytest.mark.parametrize(
    "options",
    [
        {"key": ""},
        {"key": "x" * 513},
        {"key": 17},
        {"if_queued": "skip"},
        {"if_queued": "replace", "key": "a", "id": "b"},
        {"if_queued": "drop", "key": "a"},
    ],
)
async def test_an_invalid_option_of_submit_is_rejected(options):
    with pytest.raises(ConfigError, match=rf"submit\({next(iter(options))}"):
        await DurableEngine(":memory:").submit("job", **options)


@pytest.mark.parametrize(
    "options",
    [{"key_concurrency": 0}, {"key_concurrency": True}, {"key_rate": "0/s"}, {"global_rate": "10"}],
)
def test_an_invalid_limit_is_rejected(options):
    with pytest.raises(ConfigError, match=next(iter(options))):
        flow(abs, **options)


async def test_a_flow_with_a_limit_of_keys_cannot_be_a_step():
    limited = flow(abs, name="limited", pure=True, key_rate="1/s")

    @flow(durable=True)
    async def job():
        await flows.step(limited, -1)

    assert limited(-1) == 1
    with pytest.raises(ConfigError, match="'limited' has key_rate"):
        DurableEngine(":memory:", [flow(flows.retry(limited, 1), name="retried")])
    async with DurableEngine(":memory:", [job]) as engine:
        with pytest.raises(ConfigError, match="'limited' has key_rate"):
            await engine.execute(job)


@pytest.mark.slow
@simulated
async def test_the_limits_of_a_flow_with_a_handler_for_its_errors_apply(world):
    options = {"failures": 9, "on_error": lambda error: round(world.sim.time() / 10)}
    keyed = world.step("keyed", key_rate="1/10s", **options)
    paced = world.step("paced", global_rate="1/10s", **options)
    await world.start(keyed, paced)
    jobs = [await world.client.submit(each, key="a") for each in (keyed, paced) * 2]
    assert await asyncio.gather(*jobs[::2]) == [0, 1]
    assert sorted(await asyncio.gather(*jobs[1::2])) == [0, 1]  # these two start together

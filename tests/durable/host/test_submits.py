"""`flows.submit` stores a job exactly once, which is independent of its submitter."""

from __future__ import annotations

import asyncio
import time
from datetime import UTC, datetime

import pytest

from holon_actors import ConfigError, current_call, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.durable.admin import check_jobs
from holon_actors.durable.admin.job_views import Window, read_timeline
from holon_actors.durable.client import StoreConnection
from holon_actors.flows import FlowInputError
from holon_actors.serving import KeyReused
from holon_actors.storage.store import StoreFailure
from tests.durable.kit import durable, simulated

KINDS = [
    {},
    {"id": "mail-1"},
    {"key": "ada"},
    {"key": "ada", "if_queued": "skip"},
    {"key": "ada", "if_queued": "replace"},
]


def submitting(target, data=1, **options):
    @durable
    async def job():
        return await flows.submit(target, data, **options)

    return job


def rows(world, *prefixes):
    return [key for key in world.sim.store().table.rows if key.startswith(prefixes)]


@pytest.mark.parametrize("by_name", [False, True])
@pytest.mark.parametrize("options", KINDS)
@simulated
async def test_it_returns_the_id_of_a_job_that_runs_by_itself(world, options, by_name):
    mail = world.step("mail", seconds=5)
    job = submitting("mail" if by_name else mail, 7, **options)
    await world.start(job, mail)
    job_id = await world.client.execute(job)
    details = await world.client.describe(job_id)
    assert (details.parent, details.info.key) == (None, options.get("key"))
    assert (job_id, details.info.finished_at) == (options.get("id", job_id), None)
    assert await world.client.job(job_id) == 7


@simulated
async def test_it_takes_the_options_of_submit_and_inherits_only_the_caller(world):
    @flow(key_concurrency=1)
    async def mail(_):
        return time.time(), current_call().caller

    at = datetime.fromtimestamp(time.time() + 300, UTC)

    @durable
    async def job():
        plain = await flows.submit(mail, 1)
        options = {"priority": "high", "tags": iter(["t"]), "key": "k", "timeout": 9}
        return plain, await flows.submit(mail, 2, delay=at, **options)

    await world.start(job, mail)
    with flows.as_caller("ada"):
        ids = await world.client.execute(job, key="own", tags=["own"], priority=-5)
    plain, full = [(await world.client.describe(each)).info for each in ids]
    assert (plain.key, plain.tags, plain.priority) == (None, (), 0)
    assert (full.key, full.tags, full.priority > 0) == ("k", ("t",), True)
    ran_at, caller = await world.client.job(full.id)
    assert (0 <= ran_at - at.timestamp() < 1, caller) == (True, "ada")


@pytest.mark.parametrize("stop", ["cancel", "terminate"])
@simulated
async def test_the_job_survives_the_end_and_the_deletion_of_its_submitter(world, stop):
    mail = world.step("mail", seconds=20)

    @durable
    async def job():
        await flows.submit(mail, 1, id="mail")
        await flows.sleep("1h")

    await world.start(job, mail)
    await world.client.submit(job, id="job")
    await world.until_ran("mail")
    await getattr(world.client, stop)("job")
    await world.client.delete("job")
    assert await world.client.job("mail") == 1
    await world.client.delete("mail")
    await asyncio.sleep(1)
    assert rows(world, b"j", b"m", b"x", b"l") == []


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("options", KINDS)
@simulated
async def test_retries_and_resumes_submit_nothing_again_after_the_job_has_expired(world, options):
    mail, flaky = world.step("mail"), world.step("flaky", failures=12)
    ids = set()

    @flow(durable=True)
    async def attempt(_):
        ids.add(await flows.submit(mail, 1, **options))
        await flaky(1)

    job = flow(flows.retry(flows.repeat(attempt, 1), 7, delay=60, jitter=False), name="job")
    await world.start(job, mail, retention=30)
    submitted = await world.client.submit(job, 1)
    with pytest.raises(ValueError, match="flaky"):
        await submitted
    assert await world.client.count(flow="mail") == 0
    await (await world.client.resume(submitted.id))
    assert (world.runs["mail"], len(ids)) == (1, 1)


class LosesResponse:
    """A store that applies the write with a receipt, and then is unreachable until it is mended."""

    def __init__(self, store, *, is_applied):
        self.name, self.close = store.name, store.close
        self.is_down, self.mended = asyncio.Event(), asyncio.Event()
        self._store = store
        self._is_applied = is_applied

    async def read(self, ranges, counted=()):
        if self.is_down.is_set():
            await self.mended.wait()
        return await self._store.read(ranges, counted)

    async def commit(self, writes):
        puts = [key for write in writes for key, _ in write.puts]
        if not self.is_down.is_set() and any(key.startswith(b"mjob\x00") for key in puts):
            if self._is_applied:
                await self._store.commit(writes)
            self.is_down.set()
            raise StoreFailure("no response")
        if self.is_down.is_set():
            await self.mended.wait()
        return await self._store.commit(writes)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("is_applied", [False, True])
@pytest.mark.parametrize("options", KINDS)
@simulated
async def test_a_write_that_is_repeated_after_the_deletion_stores_no_job(
    world, options, is_applied
):
    mail = world.step("mail")
    job = submitting(mail, **options)
    store = LosesResponse(world.sim.store(), is_applied=is_applied)
    async with DurableEngine(store, [job]):
        submitted = await world.client.submit(job, id="job")
        await store.is_down.wait()
        await world.start(mail)
        await asyncio.sleep(1)
        assert await world.client.delete_all(flow="mail") == is_applied
        await world.start(job)
        await submitted
        await asyncio.sleep(1)
        await world.client.delete_all(status="done")
        store.mended.set()
        await asyncio.sleep(5)
    assert world.runs == {"mail": 1}
    assert rows(world, b"j", b"m", b"x", b"l", b"d") == []


@simulated
async def test_equal_calls_are_jobs_of_their_own_in_the_order_of_their_key(world):
    mail = world.step("mail", seconds=1, key_concurrency=1)

    @durable
    async def job():
        return [await flows.submit(mail, each, key="ada") for each in (3, 1, 1, 2)]

    await world.start(job, mail)
    await world.start(mail)
    await asyncio.gather(*map(world.client.job, await world.client.execute(job)))
    assert [value for _, value in world.ran] == [3, 1, 1, 2]


@pytest.mark.parametrize(("if_queued", "result"), [("skip", 1), ("replace", 2)])
@simulated
async def test_if_queued_returns_the_job_that_waits(world, if_queued, result):
    mail = world.step("mail")
    job = submitting(mail, 2, key="ada", if_queued=if_queued, delay=9)
    await world.start(job, mail)
    queued = await world.client.submit(mail, 1, key="ada", if_queued="skip", delay=9)
    assert await world.client.execute(job) == queued.id
    assert await queued == result


@pytest.mark.slow
@simulated
async def test_a_loop_keeps_no_rows_for_the_submits_of_its_finished_iterations(world):
    mail = world.step("mail")

    @flow(durable=True)
    async def once(number):
        await flows.submit(mail, number)
        return number

    job = flow(flows.repeat(flows.retry(once), 20), name="job")
    await world.start(job, mail)
    await world.client.execute(job, 1)
    await asyncio.sleep(1)
    assert (world.runs["mail"], rows(world, b"m")) == (20, [])


@flow
async def typed(number: int) -> int:
    return number


@pytest.mark.parametrize(
    ("target", "data", "options", "error", "text"),
    [
        (typed, "x", {}, FlowInputError, "number"),
        (typed, 2, {"id": "taken"}, KeyReused, "taken"),
        (typed, 1, {"id": ""}, ConfigError, r"flows.submit\(id="),
        (typed, 1, {"key": object()}, ConfigError, r"flows.submit\(key="),
        (typed, 1, {"tags": [*"abcdefghijklmnopq"]}, ConfigError, "at most 16 tags"),
        (typed, 1, {"delay": datetime(2030, 1, 1)}, ConfigError, "time zone"),
        (typed, 1, {"if_queued": "skip"}, ConfigError, "a key="),
        (17, 1, {}, ConfigError, "a flow or the name of one"),
    ],
)
@simulated
async def test_a_bad_argument_is_raised_in_the_function(world, target, data, options, error, text):
    job = submitting(target, data, **options)
    await world.start(job)
    await world.client.submit(typed, 1, id="taken")
    with pytest.raises(error, match=text):
        await world.client.execute(job)
    assert await world.client.count() == 2


@simulated
async def test_it_raises_outside_of_a_durable_function_in_a_job(world):
    @flow
    async def step():
        await flows.submit(typed, 1)

    await world.start(step)
    for call in (step, submitting(typed), lambda: world.client.execute(step)):
        with pytest.raises(ConfigError, match="only in a function with durable=True"):
            await call()


@simulated
async def test_the_check_and_the_timeline_treat_it_as_a_step(world):
    def version(data, **options):
        @durable
        async def job():
            await flows.submit(typed, data, **options)
            await flows.sleep("1h")

        return job

    await world.start(version(1), typed)
    submitted = await world.client.submit("job")
    await asyncio.sleep(5)
    store = world.sim.store()
    assert (await check_jobs(store, [version(1, delay=5, tags=["new"])])).problems == []
    (problem,) = (await check_jobs(store, [version(2)])).problems
    assert (problem.reason, problem.step) == ("flow-changed", "submit(typed)")
    assert await world.client.count(flow="typed") == 1
    timeline = await read_timeline(StoreConnection(store), submitted.id, Window())
    assert [each["name"] for each in timeline["entries"]] == ["submit(typed)", "sleep"]


@pytest.mark.system
async def test_retries_and_submits_work_on_each_store(store_url):
    @flow(durable=True)
    async def attempt(_):
        ids = await asyncio.gather(*(flows.submit(typed, 1, **each) for each in KINDS))
        if current_call().attempt < 3:
            raise flows.RetryAfter(0)
        return ids

    job = flow(flows.retry(attempt, 1), name="job")
    async with DurableEngine(store_url, [job]) as engine:
        with pytest.raises(flows.RetryAfter):
            await engine.execute(job, 1, id="a")
        ids = await (await engine.resume("a"))
        assert {each.id for each in await engine.jobs(flow="typed")} == set(ids)
        assert len(set(ids)) == 4

"""Finding the jobs that an outage has hit, and repairing only those."""

import asyncio
from datetime import UTC, datetime
from itertools import product
from subprocess import PIPE

import pytest
from pydantic import SecretStr

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.durable.admin import ErrorSurvey, read_error_groups
from holon_actors.durable.client import JobFilter
from holon_actors.durable.client.error_patterns import pattern_of
from holon_actors.persistence.rows import Head, JobRows
from tests.durable.kit import CountingStore, durable, simulated
from tests.durable.outage import Shop, until_count

DOWN = "ProviderError: HTTP 503 for order #: try again later"


async def groups_of(client):
    groups = await read_error_groups(client._jobs, JobFilter())
    return [(group.flow, group.error, group.count) for group in groups]


def finished(number, error=""):
    status = "failed" if error else "done"
    head = Head(f"job-{number}", b"", "charge", None, False, [], number, status=status, error=error)
    head.stopped_at = number
    return head


@pytest.mark.slow
@simulated
async def test_each_filter_counts_the_jobs_that_it_lists(world):
    client = world.client
    await world.start(*Shop().flows, world.step("fine"))
    for name, order in product(("charge", "refund", "fine", "unknown"), (1, -2)):
        await client.submit(name, order, tags=["t"] if order > 0 else [])
        await asyncio.sleep(2)
    every = await client.jobs()
    assert [job.flow for job in every if job.retry_at] == ["refund", "refund"]
    middle = every[-2].finished_at
    time = datetime.fromtimestamp(middle, UTC)
    tests = [
        ({"error": "http 503"}, lambda job: "HTTP 503" in job.error + job.last_error),
        ({"error": "PROVIDERERROR"}, lambda job: job.flow in ("charge", "refund")),
        ({"retrying": True}, lambda job: job.flow == "refund"),
        ({"retrying": False}, lambda job: job.flow != "refund"),
        ({"finished_since": time}, lambda job: job.finished_at and job.finished_at >= middle),
        ({"finished_until": time}, lambda job: job.finished_at and job.finished_at < middle),
        ({"status": "failed"}, lambda job: job.flow == "charge"),
        ({"tag": "t"}, lambda job: job.tags),
    ]
    for (first, passes_first), (second, passes_second) in product(tests, tests):
        if first is second or first.keys() != second.keys():
            expected = [job for job in every if passes_first(job) and passes_second(job)]
            assert await client.jobs(**first | second) == expected
            assert await client.count(**first | second) == len(expected)


@pytest.mark.parametrize(
    "filters",
    [{"error": ""}, {"error": " "}, {"error": KeyError}, {"retrying": "no"}, {"finished_since": 5}],
)
@simulated
async def test_an_invalid_filter_is_rejected(world, filters):
    client = world.client
    for method in (client.jobs, client.count, client.delete_all, client.retry_now):
        with pytest.raises(ConfigError, match=next(iter(filters))):
            await method(**filters)


@simulated
async def test_resuming_by_error_charges_no_declined_card_again(world):
    shop = Shop()
    await world.start(*shop.flows)
    await world.client.submit_many("charge", [402, 503, -503])
    await until_count(world.client, 3, status="failed")
    largest, _ = await groups_of(world.client)
    assert largest == ("charge", DOWN, 2)
    shop.is_down = False
    assert await world.client.resume_all(error="HTTP 503") == 2
    await until_count(world.client, 2, status="done")
    assert shop.calls.count(-503) == 1


@pytest.mark.parametrize("backoff_s", [45, 1_000], ids=["in memory", "in the store"])
@pytest.mark.parametrize("key", [None, "k"])
@simulated
async def test_retry_now_starts_one_attempt_of_the_matching_jobs(world, backoff_s, key):
    client = world.client
    shop = Shop(backoff_s)
    await world.start(*shop.flows)
    job, _ = await client.submit_many("refund", [1, -1], key=key)
    for attempts in range(1, 8):
        await asyncio.sleep(3)
        assert (shop.calls.count(1), shop.calls.count(-1)) == (attempts, 1)
        info = (await client.describe(job.id)).info
        assert (info.status, info.error, info.retries) == ("waiting", "", 0)
        assert info.last_error == DOWN.replace("#", "1")
        assert await client.retry_now(dry_run=True) == 2
        shop.is_down = attempts < 7
        assert await client.retry_now(error="503") == 1
    assert await asyncio.wait_for(job, 3) == 1
    assert await client.count(error="503") == 0


@simulated
async def test_retry_now_leaves_sleeps_delays_and_running_steps_alone(world):
    shop = Shop()
    slow = world.step("slow", seconds=20)

    @durable
    async def branches():
        await asyncio.gather(shop.retried(1), slow(), asyncio.sleep(500))

    await world.start(branches)
    job = await world.client.submit(branches)
    await world.client.submit(branches, delay=500)
    await until_count(world.client, 1, retrying=True)
    shop.is_down = False
    assert await world.client.retry_now() == 1
    await asyncio.sleep(30)
    assert (shop.calls, world.runs["slow"], await world.status(job)) == ([1, 1], 1, "waiting")
    assert await world.client.retry_now() == 0


@simulated
async def test_retry_now_outlasts_the_crash_of_the_owner(world):
    shop = Shop(45)
    node = await world.start(*shop.flows)
    job = await world.client.submit("refund", 1)
    await until_count(world.client, 1, retrying=True)
    world.sim.crash(node)
    shop.is_down = False
    assert [await world.client.retry_now() for _ in range(2)] == [1, 0]
    await world.start(*shop.flows)
    assert await asyncio.wait_for(job, 30) == 1


@simulated
async def test_the_own_error_of_a_retried_function_is_found_but_not_its_secret(world):
    @flow(durable=True)
    async def log_in():
        raise PermissionError(f"rejected {SecretStr('hunter')}")

    @durable
    async def outer():
        await flows.retry(log_in, 1, delay=20, jitter=False)()

    await world.start(outer)
    await world.client.submit(outer)
    await until_count(world.client, 1, retrying=True, error="PermissionError: rejected")
    assert await world.client.count(error="hunter") == 0


@pytest.mark.parametrize("failed_retention", [None, 300])
@simulated
async def test_failed_jobs_are_kept_for_their_own_retention(world, failed_retention):
    client = world.client
    await world.start(
        *Shop().flows, world.step("fine"), retention=10, failed_retention=failed_retention
    )
    await client.submit("fine")
    await client.submit("charge", 1)
    await client.submit("refund", 1, timeout=5)
    await client.submit("unknown", timeout=5)
    await client.cancel((await client.submit("refund", 2)).id)
    await asyncio.sleep(150)
    assert [job.status for job in await client.jobs()] == ["failed"] * (
        3 if failed_retention else 0
    )
    await asyncio.sleep(300)
    assert await client.count() == 0


def test_a_pattern_masks_ids_and_keeps_http_statuses():
    patterns = {
        "S3Error: order 503 took 1.5s": "S3Error: order # took #",
        "E: order 404 not found": "E: order # not found",
        "KeyError: 404": "KeyError: #",
        "E: ch_3Nf0 of cus_NffrFeUfNVxHib, ada@example.com": "E: # of #, #",
        "E: id abcdefab-abcd-4bcd-8bcd-0123456789ab": "E: id #",
        "E: 503 Server Error: for url /orders/503": "E: 503 Server Error: for url /orders/#",
        "E: Client error '429 Too Many Requests'": "E: Client error '429 Too Many Requests'",
        "E: Error code: 529 - req_01A": "E: Error code: 529 - #",
        "E: gateway returned 502 after 500 ms": "E: gateway returned 502 after # ms",
        "E: status_code=500": "E: status_code=500",
    }
    assert {error: pattern_of(error) for error in patterns} == patterns


@pytest.mark.slow
async def test_errors_are_read_a_page_at_a_time_and_without_the_done_jobs():
    store = CountingStore()
    heads = [finished(number, "E: down" if number % 2 else "") for number in range(2_200)]
    await store.commit([JobRows(head).write(1) for head in heads])
    client = DurableEngine(store)
    assert await client.count(error="down") == 1_100
    assert store.rows_read < 2 * 1_100 + 10
    survey = ErrorSurvey(client._jobs)
    for expected in ((1_000, False), (1_100, True), (1_100, True)):
        (alert,) = await survey.alerts()
        assert (alert["count"], alert["is_complete"]) == expected
    assert sum((await survey.view())["chart"]["counts"]) == 1_100


@pytest.mark.system
async def test_the_jobs_of_a_worker_of_the_previous_release_are_found_and_repaired(
    previous_release, tmp_path
):
    path = str(tmp_path / "jobs.db")
    async with DurableEngine(path) as client:
        names = ("charge", "refund", "watched")
        jobs = [await client.submit(name, 7) for name in names]
        command = previous_release.command("tests.durable.outage", path)
        worker = await asyncio.create_subprocess_exec(
            *command, env=previous_release.environment, stdin=PIPE, stdout=PIPE
        )
        try:
            await until_count(client, 3, error="503")
            assert sorted(await groups_of(client)) == [(name, DOWN, 1) for name in names]
            worker.stdin.write(b"\n")
            await worker.stdout.readline()
            assert (await client.retry_now(), await client.resume_all(error="503")) == (2, 1)
            assert [await job for job in jobs] == [7, 7, 7]
        finally:
            await worker.communicate(b"")

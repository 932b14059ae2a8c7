"""Tags, and the filters by which jobs are listed and counted."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import product

import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.storage.store import Range
from tests.durable.kit import CountingStore, all_rows, simulated

NAIVE = datetime(2030, 1, 1)


def at(seconds):
    return datetime.fromtimestamp(seconds, UTC)


@pytest.mark.slow
@simulated
async def test_every_combination_of_filters_finds_the_jobs_that_match_all(world):
    client = world.client
    await world.start(world.step("a"))
    for name, key, tags in product("ab", (None, "k", "l"), ((), ["x"], ["x", "y"])):
        await client.submit(name, key=key, tags=tags)
        await asyncio.sleep(0.1)
    await asyncio.sleep(1)
    every = await client.jobs()
    first, last = every[-5].accepted_at, every[3].accepted_at
    for status, name, key, tag, since, until in product(
        (None, "done", "queued"), (None, "a"), (None, "k"), (None, "y"), (None, first), (None, last)
    ):
        expected = [
            job
            for job in every
            if status in (None, job.status) and name in (None, job.flow) and key in (None, job.key)
            if tag in (None, *job.tags) and (since or 0) <= job.accepted_at < (until or 1e12)
        ]
        filters = {"status": status, "flow": name, "key": key, "tag": tag}
        filters |= {"since": since and at(since), "until": until and at(until)}
        assert await client.jobs(**filters) == expected
        assert await client.count(**filters) == len(expected)
        if expected:
            assert await client.jobs(1, before=expected[0], **filters) == expected[1:2]
    assert await client.count(since=at(last), until=at(first)) == 0


@simulated
async def test_texts_that_differ_only_at_their_end_or_in_control_characters_are_apart(world):
    texts = ["a", "a\x00", "a\x01", "ab", "é" * 127 + "1", "é" * 127 + "2", "\ud800", "<b>"]
    for text in texts:
        await world.client.submit("job", key=text, tags=[text])
    for text in texts:
        assert [job.key for job in await world.client.jobs(tag=text)] == [text]
        assert [job.tags for job in await world.client.jobs(key=text)] == [(text,)]


@simulated
async def test_descendants_inherit_tags(world):
    leaf = world.step("leaf")
    top = flow(flows.child(flow(flows.child(leaf), name="middle")), name="top")
    await world.start(top)
    await world.client.execute(top, 1, tags=["b", "a", "b"])
    jobs = await world.client.jobs(tag="a")
    assert [(job.flow, job.tags) for job in jobs] == [
        (name, ("b", "a")) for name in ("leaf", "middle", "top")
    ]


@simulated
async def test_a_replacement_has_the_new_tags(world):
    for tags in ("old", "new"):
        await world.client.submit("job", key="k", if_queued="replace", tags=tags)
    assert [await world.client.count(tag=tag) for tag in ("old", "new")] == [0, 1]


@pytest.mark.parametrize(
    "filters", [{"tag": "rare"}, {"key": "rare"}, {"key": "usual", "tag": "rare"}]
)
async def test_the_rows_that_a_filter_reads_do_not_depend_on_other_jobs(filters):
    store = CountingStore()
    client = DurableEngine(store)
    for key in ("rare", "usual"):
        await client.submit_many("job", range(5), key=key, tags="rare")
    await client.submit_many("job", range(1_200), key="usual", tags="usual")
    store.rows_read = 0
    assert len(await client.jobs(**filters)) == await client.count(**filters) > 0
    assert store.rows_read < 60


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"tags": [str(each) for each in range(17)]}, "at most 16 tags"),
        ({"tags": ["x" * 129]}, "1 to 128 characters"),
        ({"tags": [""]}, "1 to 128 characters"),
        ({"tags": [17]}, "1 to 128 characters"),
        ({"tags": {"customer": "17"}}, "a list of strings"),
        ({"tags": 17}, "a list of strings"),
        ({"delay": NAIVE}, "a datetime with a time zone"),
    ],
)
@simulated
async def test_invalid_tags_and_times_store_nothing(world, options, message):
    with pytest.raises(ConfigError, match=message):
        await world.client.submit("job", **options)
    with pytest.raises(ConfigError, match=message):
        await world.client.submit_many("job", [1], **options)
    assert await all_rows(world) == []


@pytest.mark.parametrize(
    "filters", [{"since": NAIVE}, {"until": 5}, {"tag": ""}, {"key": 1}, {"status": "dead"}]
)
@pytest.mark.parametrize("method", ["jobs", "count", "cancel_all", "resume_all", "delete_all"])
@simulated
async def test_an_invalid_filter_is_named(world, method, filters):
    with pytest.raises(ConfigError, match=rf"{method}\({next(iter(filters))}="):
        await getattr(world.client, method)(**filters)
    with pytest.raises(TypeError, match="unexpected keyword argument 'tags'"):
        await getattr(world.client, method)(tags=["a"], flow="job")


@simulated
async def test_a_job_starts_at_its_datetime_and_at_once_if_that_has_passed(world):
    step = world.step("step")
    await world.start(step)
    now = at((await world.sim.store().read([Range(b"", b"")])).now)
    later = await world.client.submit(step, "later", delay=now + timedelta(seconds=100), timeout=5)
    await world.client.execute(step, "past", delay=datetime.min.replace(tzinfo=UTC))
    for seconds in (1, 50):  # unlike a duration, it is not limited by the first submit
        due = now + timedelta(seconds=seconds)
        replaced = await world.client.submit(step, seconds, delay=due, key="k", if_queued="replace")
    await asyncio.gather(later, replaced)
    for job, seconds in ((replaced, 50), (later, 100)):
        (first,) = (await world.client.describe(job.id)).steps
        assert 0 <= first.started_at - now.timestamp() - seconds < 1


@dataclass
class Order:
    number: int
    due: datetime


@pytest.mark.slow
@simulated
async def test_the_details_of_a_job_have_its_input(world):
    @flow
    def ship(order: Order) -> None: ...

    @flow
    def add(first: int, second: int) -> None: ...

    order = Order(1, at(0))
    for target, given in ((ship, order), (add, [1, 2]), ("unknown", {"a": [1]}), ("none", None)):
        details = await world.client.describe((await world.client.submit(target, given)).id)
        assert details.input == given
        assert "input" not in repr(details)


@pytest.mark.slow
@simulated
async def test_a_filter_by_key_and_tag_continues_behind_a_page_that_has_other_jobs(world):
    client = world.client
    await client.submit_many("job", range(1_010), key="k", tags=["t"])
    await client.submit("job", key="k")
    await client.submit("job", tags=["t"])
    assert len(await client.jobs(2_000, key="k", tag="t")) == 1_010
    assert await client.count(key="k", tag="t") == 1_010
    assert await client.cancel_all(key="k", tag="t", dry_run=True) == 1_010

"""Keys, tags, selections, progress and output: the routes, and the page in a real browser."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, closing, suppress

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.durable.admin import job_search
from holon_actors.storage.addresses import store_at
from holon_actors.viz import Dashboard
from holon_actors.viz.dashboard.routes import Request
from tests.durable.kit import simulated
from tests.durable.test_scale import Counted, fill
from tests.viz.dashboard import test_store_page
from tests.viz.dashboard.browser import opened
from tests.viz.dashboard.conftest import TOKEN
from tests.viz.dashboard.orders import HOSTILE, SECRET
from tests.viz.dashboard.test_store import Page
from tests.viz.dashboard.test_store_page import confirm, press, shows, unlock

ODD = f"{HOSTILE}\x1b[2J\u202e\x00"
ODD_SHOWN = f"{HOSTILE}\\u001b[2J\\u202e\\u0000"


def in_browser(test):
    for mark in test_store_page.pytestmark:
        test = mark(test)
    return test


@asynccontextmanager
async def busy(store):
    """Yield an engine with a waiting job that has reported much, three failed jobs, and 60 queued
    ones of a suspended flow. The last failed job can be resumed only with `force`.
    """
    tried = set()

    @flow
    async def send(number: int) -> int:
        if number not in tried:
            tried.add(number)
            raise ConnectionError("no route")
        return number

    @flow
    async def undo() -> None: ...

    @flow(durable=True)
    async def webhook(number: int) -> int:
        try:
            return await send(number)
        except ConnectionError:
            if number == 2:
                await undo()
            raise

    @flow(durable=True)
    async def ingest() -> None:
        for number in range(1, 230):
            flows.emit(f"{SECRET} {number}")
        flows.emit(ODD)
        flows.set_progress({"done": 3, "total": 12, "message": ODD})
        flows.set_progress(await flows.wait_for_event("progress"))
        flows.emit("the last one")

    async with DurableEngine(store, [webhook, ingest]) as engine:
        await engine.suspend("report")
        await engine.submit_many("report", range(60), id="r{:02}".format, key="bob", tags=["eu"])
        for number in range(3):
            with suppress(ConnectionError):
                await engine.execute(
                    webhook, number, id=f"w{number}", key="ada", tags=["eu", "hook"]
                )
        await engine.submit(ingest, id="ingest", key=ODD, tags=[ODD, "customer:17"])
        while (await engine.describe("ingest")).progress is None:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
        yield engine


async def many(page, verb, **rest):
    body = {"do": f"{verb}_many", "dry_run": False, **rest}
    return await page.routes["store/command"].respond(Request({}, body, may_control=True))


@pytest.mark.parametrize("listed_max", [2_000, 5])
@simulated
async def test_jobs_are_found_by_key_and_tag_with_any_other_filter(world, monkeypatch, listed_max):
    monkeypatch.setattr(job_search, "LISTED_MAX", listed_max)
    async with busy(world.sim.store()):
        page = Page(world.sim.store())
        reports = [f"r{number:02}" for number in range(60)]
        assert await page.ids(tag="eu") == ["w2", "w1", "w0", *reports[::-1]]
        assert await page.ids(tag="eu", key="bob") == reports[::-1]
        assert await page.ids(tag="eu", status="failed", flow="webhook") == ["w2", "w1", "w0"]
        assert await page.ids(tag="eu", prefix="r") == reports
        assert await page.ids(key="ada", prefix="r") == await page.ids(tag="e") == []
        assert await page.ids(tag=ODD, key=ODD) == ["ingest"]


@simulated
async def test_a_page_of_a_tag_reads_as_many_rows_among_many_jobs_as_among_few(world):
    store, costs = Counted(world.sim.store()), []
    await world.client.submit_many("job", range(5), key="ada", tags=["eu"])
    for first in (0, 1_000):
        await fill(store, first + 10, first=first, retention_s=3600)
        searches = ({"tag": "eu"}, {"key": "ada"}, {"tag": "eu", "prefix": "0"})
        costs.append([(await store.during(Page(store).get("jobs", **s)))["rows"] for s in searches])
    assert costs[0] == costs[1]


@simulated
async def test_progress_and_output_need_control_rights_and_output_has_pages(world):
    async with busy(world.sim.store()):
        page = Page(world.sim.store())
        job = (await page.get("job", id="ingest"))["job"]
        assert job["progress"] == {"fraction": 0.25, "amount": "3/12", "text": ODD}
        assert (await page.get("jobs"))["jobs"][0]["progress"] == job["progress"]
        pages = [await page.get("output", id="ingest", after=n) for n in (None, 30, 0, 130)]
        assert [(p["outputs"][0]["id"], p["earlier"], p["later"]) for p in pages] == [
            (131, 30, None),
            (31, 0, 130),
            (1, None, 100),
            (131, 30, None),
        ]
        assert (await page.get("output", id="w0"))["outputs"] == []
        assert "nobody" in (await page.get("output", id="nobody"))["error"]
        page.may_control = False
        said = [await page.get(view, id="ingest") for view in ("job", "jobs", "output")]
        assert ("3/12" in str(said), SECRET in str(said)) == (False, False)


@pytest.mark.system
async def test_a_selection_changes_only_the_jobs_that_were_counted(store_url):
    with closing(store_at(store_url)) as store:
        async with busy(store_url) as engine:
            page = Page(store)
            assert (await page.facts())["durable"]["suspended"] == ["report"]
            selection = {"filter": {"tag": "eu", "prefix": "r1"}}
            counted = await many(page, "cancel", **selection, dry_run=True)
            assert (counted["count"], await engine.count(status="cancelled")) == (10, 0)
            await engine.submit("report", id="r1-late", key="bob", tags=["eu"])
            assert (await many(page, "cancel", **selection, digests=counted["digests"]))[
                "count"
            ] == 10
            assert (await many(page, "cancel", ids=["r00", "r10", "w0", "nobody"]))["count"] == 1
            assert (await many(page, "cancel", ids=[]))["count"] == 0
            assert await engine.count(status="cancelled") == 11
            resumed = await many(page, "resume", filter={"key": "ada"})
            assert (resumed["count"], resumed["refused"]) == (2, 1)
            assert "'undo' ran after the failure" in resumed["refusal"]


@pytest.mark.parametrize(
    "rest",
    [
        {},
        {"filter": {}},
        {"filter": {"tag": ""}},
        {"filter": {"tag": "", "flow": "job"}},
        {"filter": {"tga": "eu", "flow": "job"}},
        {"filter": {"tag": 17}},
        {"filter": {"status": "asleep"}},
        {"filter": {"flow": "job"}, "ids": ["a"]},
        {"ids": "a"},
        {"ids": ["a", 1]},
        {"ids": ["a"], "dry_run": "yes"},
        {"ids": ["a"], "digests": 5},
    ],
)
@simulated
async def test_an_invalid_selection_changes_nothing(world, rest):
    await world.client.submit("job", id="a")
    assert "error" in await many(Page(world.sim.store()), "cancel", **rest)
    assert await world.client.count(status="queued") == 1


async def is_narrow(page):
    return await page.evaluate("document.documentElement.scrollWidth <= innerWidth")


@pytest.mark.full
@in_browser
async def test_an_operator_filters_jobs_and_resumes_or_cancels_a_selection(tmp_path):
    path = tmp_path / "store.db"
    async with busy(path) as engine, Dashboard(store=path, tokens=[TOKEN]) as at, opened() as page:
        await page.goto(at.address)
        await page.locator("#attention").get_by_text("Flow report is suspended").wait_for()
        await shows(page, ODD_SHOWN)
        assert not await page.locator("#view :is(progress, [type=checkbox])").count()
        await unlock(page)
        await page.get_by_role("progressbar", name="Progress of job ingest").wait_for()
        assert await page.get_by_role("button", name="Cancel all matching").is_disabled()

        await page.get_by_label("Select w0").check()
        await page.get_by_label("Select r59").check()
        await engine.submit("report", id="new", key="eve")
        await page.get_by_label("Select new").wait_for()
        checked = page.get_by_role("checkbox", checked=True)
        labels = await checked.evaluate_all("(all) => all.map((each) => each.ariaLabel)")
        assert labels == ["Select w0", "Select r59"]
        await shows(page, "2 jobs selected")
        await press(page, "Resume selected")
        await page.get_by_role("dialog").get_by_text("does not apply to 1").wait_for()
        await confirm(page, "Resume 1 job")
        await page.get_by_text("1 job resumed.").wait_for()
        assert await engine.job("w0") == 0

        await page.get_by_label("Select this page").check()
        await page.get_by_role("searchbox", name="Key").fill("bob")
        await page.get_by_label("Select w0").wait_for(state="detached")
        assert not await checked.count()
        await press(page, "Cancel all matching")
        await confirm(page, "Go back")
        assert await engine.count(status="cancelled") == 0
        await press(page, "Cancel all matching")
        await page.get_by_role("dialog").get_by_text('the key "bob"').wait_for()
        await engine.submit("report", id="late", key="bob")
        await confirm(page, "Cancel 60 jobs")
        await page.get_by_text("60 jobs cancelled.").wait_for()
        assert [job.id for job in await engine.jobs(status="queued")] == ["late", "new"]

        await page.get_by_role("searchbox", name="Key").fill("")
        await page.get_by_role("link", name="hook", exact=True).first.click()
        await page.get_by_label("Select new").wait_for(state="detached")
        await press(page, "Resume all matching")
        await confirm(page, "Resume 1 job")
        await page.get_by_text("1 job refused").wait_for()


@pytest.mark.full
@in_browser
async def test_progress_and_output_stay_text_and_follow_the_job_on_a_phone(tmp_path):
    path = tmp_path / "store.db"
    async with (
        busy(path) as engine,
        Dashboard(store=path, tokens=[TOKEN]) as dashboard,
        opened(390, 800, color_scheme="dark") as page,
    ):
        await page.goto(dashboard.address)
        await unlock(page)
        await page.get_by_role("progressbar").wait_for()
        await page.locator(".store-tags").get_by_role("link", name=ODD_SHOWN).click()
        await page.get_by_label("Select w0").wait_for(state="detached")
        await shows(page, "3/12")
        assert await is_narrow(page)
        await page.locator("#view").get_by_role("link", name="ingest", exact=True).click()
        await shows(page, "Values 131 to 230")
        assert await page.get_by_role("progressbar").get_attribute("value") == "0.25"
        text = await page.locator("#view").inner_text()
        assert (text.count("<img src=x"), text.count("\\u001b[2J\\u202e\\u0000")) == (4, 4)
        assert await is_narrow(page)
        await press(page, "Earlier")
        await page.get_by_text("Values 31 to 130").wait_for()
        await press(page, "Latest")
        await engine.send_event("ingest", "progress", {"state": "<b>ready</b>"})
        await page.get_by_text("the last one").wait_for()
        await page.get_by_text('{"state": "<b>ready</b>"}').wait_for()
        assert not await page.get_by_role("progressbar").count()
        at_end = "(list) => list.scrollHeight - list.scrollTop - list.clientHeight < 8"
        assert await page.get_by_role("list", name="Output").evaluate(at_end)

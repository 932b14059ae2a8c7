"""The routes for a store. What they read is counted, not timed."""

from __future__ import annotations

import asyncio
import json
import math
from contextlib import closing

import pytest

from holon_actors import flows
from holon_actors.durable import Schedule
from holon_actors.durable.admin import job_search
from holon_actors.errors import ConfigError
from holon_actors.storage.addresses import store_at
from holon_actors.viz import Dashboard
from holon_actors.viz.dashboard.routes import Request, Shown
from holon_actors.viz.dashboard.store_views import api
from tests.durable.kit import durable, simulated
from tests.durable.test_scale import Counted, add, fill, size
from tests.viz.dashboard.orders import HOSTILE, SECRET, Add, Cart, Switched, running


class Page:
    """Asks as a page does."""

    def __init__(self, store, *, may_control=True):
        found = api(Shown({}, store))
        self.routes = {route.name: route for route in found.routes}
        self.facts, self.may_control = found.facts, may_control

    async def get(self, view, **query):
        query = {name: str(value) for name, value in query.items() if value is not None}
        found = await self.routes[f"store/{view}"].respond(Request(query, {}, self.may_control))
        return json.loads(json.dumps(found, allow_nan=False))

    async def do(self, verb, subject, **rest):
        body = {"do": verb, "id": subject, **rest}
        return await self.routes["store/command"].respond(Request({}, body, may_control=True))

    async def ids(self, **query):
        """Return the ids on all pages of a search."""
        found, after = [], ""
        while after is not None:
            page = await self.get("jobs", after=after, **query)
            found, after = found + [job["id"] for job in page["jobs"]], page["next"]
        return found


def application(test):
    """Run a test with a page, an engine, and the names of the flows that go wrong."""

    @simulated
    async def run(world):
        broken = set()
        async with running(world.sim.store(), broken) as engine:
            await asyncio.sleep(1)
            await test(Page(world.sim.store()), engine, broken)

    return run


@application
async def test_the_facts_have_paused_jobs_dead_letters_and_flows_without_an_engine(
    page, engine, *_
):
    await engine.submit("unknown")
    facts = (await page.facts())["durable"]
    (paused,) = facts["paused"]
    assert (paused["id"], paused["reason"], paused["step"]) == ("invoice-1", "codec", "render")
    assert (facts["counts"]["failed"], facts["dead_letters"], facts["engines"]) == (1, 1, 1)
    assert [each["id"] for each in facts["failed"]] == ["refund-1"]
    assert [each["flow"] for each in facts["unclaimed"]] == ["unknown"]
    assert (
        "not registered" in (await page.get("job", id=(await page.ids())[0]))["job"]["why_queued"]
    )


@application
async def test_a_timeline_has_each_attempt_wait_event_and_child(page, *_):
    found = await page.get("job", id="order-1")
    entries = found["timeline"]["entries"]
    assert [(each["kind"], each["status"], each["attempt"]) for each in entries] == [
        ("child", "done", 1),
        *[("step", "failed", 1), ("backoff", "done", 1)],
        *[("step", "failed", 2), ("backoff", "done", 1)],
        ("step", "done", 3),
        ("event", "waiting", 1),
    ]
    assert (await page.get("job", id=entries[0]["child"]))["job"]["parent"] == "order-1"
    assert "in charge" in (await page.get("step", id="order-1", seq=entries[1]["seq"]))["traceback"]
    assert [(each["name"], each["is_valid"]) for each in found["job"]["events"]] == [
        ("approval", False)
    ]
    later = await page.get("job", id="order-1", start=entries[5]["seq"])
    assert later["timeline"]["entries"] == entries[5:]
    assert "in ship" in (await page.get("job", id="refund-1"))["job"]["traceback"]


@application
async def test_a_nan_or_an_infinity_is_not_shown_as_null(page, engine, *_):
    await engine.submit("reserve", {"scores": [math.nan, -math.inf]}, id="odd")
    text = (await page.get("values", id="odd"))["input"]
    assert "".join(text.split()) == '{"scores":[NaN,-Infinity]}'


@application
async def test_values_are_shown_only_with_control_rights(page, engine, *_):
    await engine.send_event("order-1", "other", SECRET)
    child = (await page.get("job", id="order-1"))["timeline"]["entries"][0]
    await engine.ref("Unhosted", "a").send(Add(SECRET))
    views = [
        ("job", {"id": "order-1"}, SECRET),
        ("values", {"id": HOSTILE}, SECRET),
        ("step", {"id": "order-1", "seq": child["seq"]}, SECRET),
        ("entity", {"type": "Cart", "key": HOSTILE}, SECRET),
        ("entity", {"type": "Unhosted", "key": "a"}, SECRET),
        ("letters", {}, "lamp"),
    ]
    for page.may_control in (True, False):
        for view, query, value in views:
            assert (value in str(await page.get(view, **query))) == page.may_control, view
    assert [name for name, route in page.routes.items() if route.control] == ["store/command"]


@application
async def test_resume_says_when_it_needs_force(page, engine, broken):
    broken.clear()
    refused = await page.do("resume", "refund-1", force=False)
    assert refused["needs_force"]
    assert "'reserve' ran after the failure" in refused["error"]
    assert "error" not in await page.do("resume", "refund-1", force=True)
    assert await engine.job("refund-1") == SECRET
    refused = await page.do("resume", "refund-1", force=False)
    assert ("is done" in refused["error"], "needs_force" in refused) == (True, False)


@application
async def test_an_event_is_sent_and_a_job_is_cancelled(page, engine, *_):
    assert "not valid JSON" in (await page.do("event", "order-1", name="a", value="{"))["error"]
    assert "name of an event" in (await page.do("event", "order-1", name="", value=""))["error"]
    await page.do("event", "order-1", name="approval", value=f'{{"n": {2**62 + 1}}}')
    assert await engine.job("order-1") == {"n": 2**62 + 1}
    assert str(2**62 + 1) in (await page.get("values", id="order-1"))["result"]
    assert "has finished" in (await page.do("event", "order-1", name="a", value=""))["error"]
    assert "already finished" in (await page.do("cancel", "order-1"))["error"]
    await page.do("cancel", "invoice-1")
    await asyncio.sleep(2)
    assert await page.ids(status="cancelled") == ["invoice-1"]


@application
async def test_a_dead_letter_is_replayed_once(page, *_):
    (letter,) = (await page.get("letters"))["letters"]
    assert (letter["key"], letter["class"]) == (HOSTILE, "Add")
    assert "error" not in await page.do("replay", letter["id"])
    assert "already" in (await page.do("replay", letter["id"]))["error"]
    await asyncio.sleep(2)
    (again,) = (await page.get("letters"))["letters"]
    assert again["id"] != letter["id"]


@pytest.mark.slow
@application
async def test_an_entity_has_its_state_reminders_and_history_in_pages(page, engine, *_):
    for number in range(55):
        await engine.ref(Cart, "ada").ask(Add(str(number)))
        await engine.ref(Cart, f"c{number:02}").ask(Add("pen"))
    types = (await page.facts())["durable"]["types"]
    assert [(each["type"], each["count"]) for each in types] == [("Cart", 57)]
    first = await page.get("entities", type="Cart", prefix="c")
    rest = await page.get("entities", type="Cart", prefix="c", after=first["next"])
    assert (len(first["entities"]), len(rest["entities"]), rest["next"]) == (50, 5, None)
    ada = await page.get("entity", type="Cart", key="ada")
    older = await page.get("entity", type="Cart", key="ada", after=ada["next"])
    assert [each["number"] for each in ada["history"] + older["history"]] == [*range(55, 0, -1)]
    assert json.loads(ada["state"])["names"][-1] == "54"
    assert ([each["name"] for each in ada["reminders"]], older["next"]) == (["gift"], None)
    assert not (await page.get("entity", type="Cart", key="nobody"))["exists"]


@application
async def test_bad_requests_name_their_cause(page, *_):
    assert "nobody" in (await page.get("job", id="nobody"))["error"]
    assert "expected one of queued" in (await page.get("jobs", status="asleep"))["error"]
    assert "not a page" in (await page.get("jobs", after="xyz"))["error"]
    assert "start must be" in (await page.get("job", id="order-1", start=-1))["error"]
    assert (await page.do("delete", "order-1"))["error"] == "not a valid command"


@simulated
async def test_schedules_and_engines_are_shown_also_after_a_crash(world):
    node = await world.start(schedules=[Schedule(add, every="10s", input=1)], labels=["gpu"])
    await asyncio.sleep(15)
    page = Page(world.sim.store())
    ((schedule,), (engine,)) = [(await page.get(name))[name] for name in ("schedules", "engines")]
    assert (schedule["next_at"] - schedule["last_at"], schedule["last_status"]) == (10, "done")
    assert (engine["status"], engine["labels"], engine["schedules"]) == (
        "running",
        ["gpu"],
        ["add"],
    )
    world.sim.crash(node)
    await asyncio.sleep(15)
    assert (await page.get("engines"))["engines"][0]["status"] == "expired"
    assert not (await page.get("schedules"))["schedules"][0]["active"]


@simulated
async def test_an_unreachable_store_is_reported_at_once_and_recovers(world):
    store = Switched(world.sim.store())
    page, store.is_off = Page(store), True
    async with asyncio.timeout(1):
        assert (await page.facts())["durable"]["unreachable"] == "connection refused"
        assert (await page.do("cancel", "a"))["unreachable"] == "connection refused"
    store.is_off = False
    assert (await page.get("jobs"))["jobs"] == []


@pytest.mark.parametrize("listed_max", [2_000, 5])
@simulated
async def test_the_pages_of_a_search_have_each_match_once(world, monkeypatch, listed_max):
    monkeypatch.setattr(job_search, "LISTED_MAX", listed_max)
    monkeypatch.setattr(job_search, "TESTED_MAX", 70)
    store = world.sim.store()
    await fill(store, 130, retention_s=3600)
    await fill(store, 60, first=130)
    page, ids = Page(store), [f"{number:08}" for number in range(190)]
    assert await page.ids() == ids[::-1]
    assert await page.ids(status="done", flow="job") == ids[129::-1]
    assert await page.ids(prefix="000001") == ids[100:]
    assert await page.ids(prefix="0", status="queued") == ids[130:]
    assert await page.ids(prefix="000000", flow="job") == ids[:100]
    assert await page.ids(prefix="0", flow="other") == await page.ids(prefix="1") == []


@simulated
async def test_ids_are_found_whatever_their_length_and_characters(world):
    long = "é" * 100
    ids = ["a", "a\x00", "a\x00b", "a\x01", "ab", "b", long, f"{long}1", f"{long}2", f"{long[1:]}x"]
    for job_id in ids:
        await world.client.submit("job", id=job_id)
    page = Page(world.sim.store())
    for prefix in ids:
        for status in (None, "queued"):
            found = await page.ids(prefix=prefix, status=status)
            assert found[0] == prefix
            assert sorted(found) == sorted(each for each in ids if each.startswith(prefix))


@simulated
async def test_pages_read_as_many_rows_with_many_jobs_as_with_few(world, monkeypatch):
    monkeypatch.setattr(job_search, "LISTED_MAX", 100)
    monkeypatch.setattr(job_search, "TESTED_MAX", 60)
    store, costs = Counted(world.sim.store()), []
    page = Page(store)
    await fill(store, 110, first=90_000_000)
    searches = [{}, {"status": "done"}, {"flow": "job"}, {"prefix": "0"}, {"prefix": "x"}]
    searches += [{"prefix": "0", "status": status} for status in ("done", "queued", "paused")]
    for first, count in ((0, 110), (110, size(100_000, quick=600))):
        await fill(store, count, first=first, retention_s=3600)
        requests = [page.facts(), page.get("flows"), *(page.get("jobs", **s) for s in searches)]
        costs.append([(await store.during(each))["rows"] for each in requests])
    assert costs[0] == costs[1]
    assert max(costs[1]) < 200


@simulated
async def test_a_long_timeline_is_read_in_pages_and_filtered(world):
    count, failing = size(10_000, quick=250), world.step("failing", failures=1)

    @durable
    async def job(number: int) -> None:
        await flows.retry(failing)(number)
        await flows.map(add, concurrency=100)([*range(count)])

    await world.start(job)
    await world.client.execute(job, 0, id="long")
    store = Counted(world.sim.store())
    page = Page(store)

    async def timeline(**query):
        return (await page.get("job", id="long", **query))["timeline"]

    assert (await store.during(timeline()))["rows"] < 110
    for link, place, current in (("earlier", "end", None), ("later", "start", 0)):
        seen = set()
        while not seen or current is not None:
            found = await timeline(**{place: current})
            seqs = {each["seq"] for each in found["entries"]}
            assert seen.isdisjoint(seqs)
            seen, current = seen | seqs, found[link]
        assert len(seen) == found["total"] == count + 3
    assert [each["name"] for each in (await timeline(only="failed"))["entries"]] == ["failing"]
    assert [each["attempt"] for each in (await timeline(name="FAIL"))["entries"]] == [1, 1, 2]


async def test_a_real_store_is_searched_and_changed(store_url):
    with closing(store_at(store_url)) as store:
        await fill(store, 60)
        page = Page(store)
        await page.do("cancel", "00000051")
        assert len(await page.ids()) == len(await page.ids(prefix="0")) == 60
        assert await page.ids(prefix="0000005", status="cancelled") == ["00000051"]
        assert (await page.facts())["durable"]["counts"]["queued"] == 59
        assert (await page.get("job", id="00000051"))["timeline"]["entries"] == []
        assert not (await page.get("entity", type="Cart", key="ada"))["exists"]


async def test_a_dashboard_creates_no_store(tmp_path):
    with pytest.raises(ConfigError, match=r"store\.db"):
        await Dashboard(store=tmp_path / "store.db").start()
    assert not list(tmp_path.iterdir())

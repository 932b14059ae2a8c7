"""The routes count exactly, tell causes apart, and show no input to a visitor."""

import asyncio
import json
from contextlib import closing, suppress

import pytest
from pydantic import BaseModel

from holon_actors import Engine, Rejected, flow
from holon_actors.distributed import Coordinator, Worker
from holon_actors.durable import DurableEngine
from holon_actors.flows.combinators.keep_going import keep_going
from holon_actors.runtime.monitoring import call_log
from holon_actors.storage.addresses import store_at
from holon_actors.util.error_texts import Frame, find_raising_frame, shorten_traceback
from holon_actors.viz.dashboard import store_views
from holon_actors.viz.dashboard.routes import OwnSystem, Shown
from tests.durable.outage import until_count
from tests.support.waiting import until
from tests.viz.dashboard.test_calls import Page


def parse(case: str) -> None:
    if case == "head":
        json.loads("{")
    if case == "refused":
        raise Rejected("no")
    json.loads("{")


class Card(BaseModel):
    user: str


@flow
def pay(card: Card) -> None: ...


async def call_all(engine, called, cases):
    for case in cases:
        with suppress(ValueError, Rejected):
            await engine.execute(called, case)


in_place = flow(parse, name="parse")
in_process = flow(parse, name="parse", isolation="process")


@pytest.mark.parametrize("called", [in_place, pytest.param(in_process, marks=pytest.mark.system)])
async def test_failures_at_two_lines_are_two_causes_and_a_rejection_is_none(shop, called):
    async with Engine(system=shop) as engine:
        await call_all(engine, called, ["head"] * 40 + ["body", "refused"])
        page = Page(shop=OwnSystem(shop))
        causes = (await page.get("flow", name="parse"))["causes"]
        (row,) = (await page.get("flows"))["engines"]
    assert sorted(cause["count"] for cause in causes) == [1, 40]
    assert row["stats"]["failed"] - row["rejections"] == 41


async def test_the_graph_of_a_flow_counts_no_rejection_as_a_failure(shop):
    page = Page(shop=OwnSystem(shop))
    async with Engine(system=shop) as engine:
        await page.get("facts")
        await call_all(engine, in_place, ["head", "refused", "refused"])
        page.reader._found_at.clear()
        (node,) = (await page.get("flow", name="parse"))["graph"]["nodes"]
    assert (node["timing"]["runs"], node["timing"]["failed"]) == (3, 1)


@pytest.mark.parametrize(("causes_max", "count"), [(100, 10), (10, 1)])
async def test_many_causes_in_turn_keep_their_counts_or_say_so(
    shop, monkeypatch, causes_max, count
):
    monkeypatch.setattr(call_log, "_CAUSES_MAX", causes_max)
    errors = [type(f"Error{number}", (ValueError,), {}) for number in range(12)]

    @flow
    async def fail(number: int) -> None:
        raise errors[number]

    async with Engine(system=shop) as engine:
        await call_all(engine, fail, [*range(12)] * 10)
        causes = (await Page(shop=OwnSystem(shop)).get("flow", name="fail"))["causes"]
    assert {(cause["count"], cause["is_exact"]) for cause in causes} == {(count, count == 10)}


async def test_a_timeout_says_where_it_waited_and_is_among_the_slowest_calls(shop):
    async def ask_bank() -> None:
        await asyncio.Event().wait()

    @flow
    async def charge() -> None:
        await ask_bank()

    page = Page(shop=OwnSystem(shop))
    async with Engine(system=shop) as engine:
        await page.get("facts")
        execution = engine.submit(charge, timeout=600)
        await until(lambda: execution.stop is not None and execution.has_begun is not False)
        await asyncio.sleep(0)
        engine._workload.expired(execution)
        assert not hasattr(execution.exception(), "__notes__")
        call = await page.failure("charge")
        (slowest,) = (await page.get("flow", name="charge"))["slow"]
    assert call["raised"]["code"] == "await asyncio.Event().wait()"
    assert "await ask_bank()" in call["traceback"]
    assert slowest["error"].startswith("ExecutionTimeout")


@pytest.mark.system
@pytest.mark.parametrize("wrap", [lambda called: called, keep_going])
async def test_a_worker_counts_the_items_of_a_flow_and_not_their_batches(tmp_path, wrap):
    address = f"ipc://{tmp_path}/c.sock"
    double = flow(lambda number: 2 * number, name="double")
    async with (
        Coordinator(bind=address) as coordinator,
        Worker(join=[address], flows=[double]) as worker,
    ):
        assert len([_ async for _ in coordinator.map(wrap(double), range(2_000))]) == 2_000
        shown = await Page(worker=OwnSystem(worker.system)).get("flows")
    assert [row["stats"]["succeeded"] for row in shown["engines"]] == [2_000]
    assert [(row["name"], row["calls"]) for row in shown["flows"]] == [("double", 2_000)]


async def test_causes_count_within_the_window_and_an_ended_engine_is_named(shop):
    page = Page(shop=OwnSystem(shop))
    async with Engine(system=shop) as engine:
        calls = engine._monitor.calls
        clock = calls.clock
        calls.clock = lambda: clock() - 200
        await call_all(engine, in_place, ["head"] * 3)
        calls.clock = clock
        await call_all(engine, in_place, ["head"])
        for window, count in (("60", 1), ("300", 4)):
            (cause,) = (await page.get("flow", name="parse", window=window))["causes"]
            assert cause["count"] == count
    page.reader._found_at.clear()
    ended = await page.get("flow", name="parse")
    assert (ended["causes"], ended["figures"]["failed"], ended["has_ended_engine"]) == ([], 4, True)
    assert ended["figures"]["is_partial"]


async def test_a_flow_that_has_waited_for_a_slot_is_not_blamed(shop):
    @flow
    async def hog() -> None:
        await asyncio.Event().wait()

    page = Page(shop=OwnSystem(shop))
    async with Engine(system=shop, max_concurrency=1) as engine:
        await call_all(engine, in_place, ["head"])
        executions = [engine.submit(hog), engine.submit(in_place, "head")]
        alert = {"held_up_by": []}
        while not alert["held_up_by"]:
            page.reader._found_at.clear()
            (alert,) = (await page.get("facts"))["alerts"]
        for execution in reversed(executions):
            execution.cancel()
    assert (alert["flow"], alert["held_up_by"]) == ("parse", ["hog"])


@pytest.mark.system
async def test_an_invalid_input_is_quoted_only_with_control_rights(store_url):
    async with DurableEngine(store_url, [pay]) as engine, DurableEngine(store_url) as client:
        with suppress(ValueError):
            await (await client.submit("pay", {"note": "a secret"}, id="bad"))
        assert await engine.count(status="failed") == 1
    with closing(store_at(store_url)) as store:
        routes = {route.name: route for route in store_views.api(Shown({}, store)).routes}
        for name in ("store/job", "store/jobs", "store/errors"):
            for may_control in (False, True):
                _, data = await routes[name].serve({"id": "bad"}, b"", may_control=may_control)
                assert "FlowInputError" in str(data)
                assert ("a secret" in str(data)) == may_control


@pytest.mark.system
async def test_an_old_job_that_fails_after_many_newer_ones_is_reported(store_url):
    async with DurableEngine(store_url, [pay, in_place]) as engine:
        await engine.suspend("parse")
        await engine.submit("parse", "head", id="old")
        for number in range(25):
            await engine.submit("pay", number)
        await until_count(engine, 25, status="failed")
        await engine.unsuspend("parse")
        await until_count(engine, 26, status="failed")
    with closing(store_at(store_url)) as store:
        facts = await store_views.api(Shown({}, store)).facts()
    assert "old" in [job["id"] for job in facts["durable"]["failed"]]


def test_the_line_of_an_installed_application_is_preferred_to_that_of_its_libraries():
    files = ["holon_actors/run.py", "shop/pay.py", "shop/bank.py", "httpx/client.py"]
    frames = [Frame(f"/lib/python3.12/site-packages/{file}", 1) for file in files]
    assert find_raising_frame([*frames, Frame("/lib/python3.12/ssl.py", 1)]) == frames[2]


@pytest.mark.parametrize("message", ["short", "long " * 2_000, "many\n" * 2_000])
def test_a_shortened_traceback_has_a_mark_and_keeps_its_exception(message):
    frames = '  File "shop.py", line 1, in pay\n    pay()\n    ^^^^^\n' * 300
    text = shorten_traceback(f"it has failed\nTraceback:\n{frames}ValueError: {message}", 4_000)
    assert len(text) <= 4_000
    assert text.startswith("it has failed")
    assert "characters are left out" in text
    assert f"\nValueError: {message[:4]}" in text

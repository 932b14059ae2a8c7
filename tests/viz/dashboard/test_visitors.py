"""What the views of a store show of an input, with control rights and without."""

import json
from contextlib import closing, suppress

import pytest
from pydantic import BaseModel, Field

from holon_actors import FlowInputError, flow
from holon_actors.durable import DurableEngine
from holon_actors.storage.addresses import store_at
from holon_actors.viz.dashboard import store_views
from holon_actors.viz.dashboard.routes import Shown

pytestmark = pytest.mark.system


class Payment(BaseModel):
    cents: int
    card: str = Field("", exclude=True)
    pin: str = Field("", repr=False)


@flow
async def pay(payment: Payment) -> None: ...


@flow
async def count(cents: int) -> None: ...


@flow
async def parse(text: str) -> None:
    class Amount(BaseModel):
        cents: int

    Amount(cents=text)


@pytest.fixture
def store(tmp_path):
    with closing(store_at(tmp_path / "jobs.db")) as store:
        yield store


async def read(store, view, *, may_control, **query):
    routes = {route.name: route for route in store_views.api(Shown({}, store)).routes}
    _, data = await routes[f"store/{view}"].serve(query, b"", may_control=may_control)
    assert "now" in data
    return data


@pytest.mark.parametrize("name", ["count", "parse"])
@pytest.mark.parametrize("prefix", ["", "jo"])
async def test_a_visitor_can_neither_read_nor_search_for_a_quoted_input(store, name, prefix):
    async def search(text, *, may_control):
        page = await read(store, "jobs", may_control=may_control, error=text, prefix=prefix)
        return [job["id"] for job in page["jobs"]]

    async with DurableEngine(store, [count, parse]) as engine:
        with suppress(FlowInputError, ValueError):
            await engine.execute(name, "private", id="job")

    for view in ("jobs", "job", "values", "errors"):
        assert "private" not in json.dumps(await read(store, view, may_control=False, id="job"))
    assert await search("priv", may_control=True) == ["job"]
    assert await search("priv", may_control=False) == []
    assert await search("Valid Integer", may_control=False) == ["job"]


@pytest.mark.parametrize("cents", [{"cents": 5}, {}])
async def test_nobody_sees_hidden_fields_that_were_submitted_by_name(store, cents):
    async def check_views():
        for view in ("jobs", "job", "values", "errors"):
            assert "private" not in json.dumps(await read(store, view, may_control=True, id="job"))

    async with DurableEngine(store) as client:
        await client.submit("pay", {"card": "private", "pin": "private"} | cents, id="job")
    await check_views()
    async with DurableEngine(store, [pay]) as engine:
        with suppress(FlowInputError):
            await engine.job("job")
    await check_views()


async def test_a_plain_input_by_name_is_shown_once_an_engine_has_its_flow(store):
    async def read_input():
        return (await read(store, "values", may_control=True, id="job"))["input"]

    async with DurableEngine(store) as client:
        await client.suspend("count")
        await client.submit("count", 4711, id="job")
    assert "no engine has this flow" in await read_input()
    async with DurableEngine(store, [count]) as engine:
        assert await read_input() == "4711"
        await engine.unsuspend("count")
        await engine.job("job")
    assert await read_input() == "4711"

"""A flow may decide only while it runs whether to stream: its hint, a drain and `max_streams`."""

import asyncio
import json
from collections.abc import AsyncIterator, Generator, Iterable, Iterator
from contextlib import aclosing
from typing import Annotated, Any, Protocol, TypeVar

import numpy as np
import pytest
from pydantic import BaseModel
from typing_extensions import TypeAliasType

from holon_actors import flow
from holon_actors.flows.signatures.schema import item_schema
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpCallError, HttpClient, Response, StreamingResponse
from holon_actors.integrations.http.messages import ResponseCutOff
from tests.integrations.http.kit import in_process, serving
from tests.support.waiting import until


class Summary(BaseModel):
    id: int
    total: int


class Row(BaseModel):
    id: int
    name: str


class StoredRow(Row):
    password: str


class HasId(Protocol):
    id: int


class PlainRow:
    id = 1
    name = "Ada"
    password = "private"


Item = TypeVar("Item")
Model = TypeVar("Model", bound=BaseModel)
AnyRow = TypeVar("AnyRow", bound=Row)
Rows = TypeAliasType("Rows", Iterator[Row])
SHOWN = {"id": 1, "name": "Ada"}
EVENTS = {"Accept": "text/event-stream"}
with_each_hint = pytest.mark.parametrize(
    "hint",
    [
        Iterator[Row],
        Summary | Iterator[Row],
        Iterator[Row] | Summary,
        Iterator[Row] | None,
        Summary | Rows,
        Iterable[Row] | Summary,
        list[Row] | Iterator[Row],
        Iterator[Row] | AsyncIterator[Row],
        Iterator[Summary] | Iterator[Row],
        Generator[Row] | Summary,
        Response[Summary] | Iterator[Response[Row]],
        Annotated[Iterator[Row], "rows"] | Summary,
        Iterator[Annotated[Row, {"has": "no hash"}]],
        Row | Iterator,
        Row | Iterator[Any],
        Row | Iterator[object],
        Row | Iterator[Item],
        Row | Iterator[AnyRow],
        Summary | Iterator[AnyRow | None],
        Row | Iterator[BaseModel],
        Row | Iterator[HasId],
        Row | Iterator[HasId | None],
        Row | Iterator[Any | None],
    ],
)


def make_flows(hint):
    def yielding() -> hint:
        yield StoredRow(**SHOWN, password="private")

    def returning() -> hint:
        return yielding()

    return [flow(yielding), flow(returning)]


@with_each_hint
async def test_items_have_the_fields_that_the_iterator_of_a_union_declares(hint):
    async with in_process(make_flows(hint)) as http:
        assert (await http.post("/yielding")).json() == SHOWN
        assert (await http.post("/returning")).json() == SHOWN


@pytest.mark.system
@with_each_hint
async def test_grpc_sends_the_same_fields(hint):
    yielding, _ = make_flows(hint)
    async with GrpcServer(flows=[yielding]) as server, GrpcClient(server.address) as client:
        assert [row async for row in client.stream("yielding")] == [SHOWN]


@pytest.mark.parametrize("item_hint", [BaseModel, BaseModel | str, Model])
async def test_an_optional_iterator_of_any_model_sends_whole_models(item_hint):
    @flow
    def rows() -> Iterator[item_hint] | None:
        yield Row(**SHOWN)

    async with in_process([rows]) as http:
        assert (await http.post("/rows")).json() == SHOWN


@pytest.mark.parametrize(
    ("item_hint", "item", "sent"),
    [
        (PlainRow, PlainRow(), SHOWN),
        (HasId, Summary(id=1, total=2), {"id": 1, "total": 2}),
        (np.ndarray, np.ones(2), [1, 1]),
        (dict, {"id": 1, "delta": "A"}, {"id": 1, "delta": "A"}),
    ],
)
async def test_items_of_a_class_without_declared_fields_are_sent_under_a_union(
    item_hint, item, sent
):
    @flow
    def rows() -> Row | Iterator[item_hint]:
        yield item

    async with in_process([rows]) as http:
        assert (await http.post("/rows")).json() == sent


def test_generated_grpc_clients_keep_the_untyped_message_of_an_optional_iterator():
    yielding, _ = make_flows(Iterator[Row] | None)
    assert item_schema(yielding) == {}


@pytest.mark.parametrize(
    ("hint", "status"),
    [
        (Iterator, 200),
        (Summary | Rows, 200),
        (AsyncIterator[Row], 200),
        (Iterable[Row], 406),
        (list[Row], 406),
        (Any, 406),
    ],
)
async def test_events_are_accepted_only_if_the_hint_declares_an_iterator(hint, status):
    async with in_process(make_flows(hint)) as http:
        response = await http.post("/returning", headers=EVENTS)
    assert response.status_code == status
    assert response.text.endswith("event: end\ndata: null\n\n") == (status == 200)


in_both_forms = pytest.mark.parametrize("wrap", [StreamingResponse, aiter])


async def count():
    for number in range(20):
        await asyncio.sleep(0)
        yield f"{number}\n"


@in_both_forms
async def test_a_stream_ignores_an_idempotency_key_and_a_whole_result_does_not(wrap):
    runs = []

    @flow
    async def numbers(streams: bool):
        runs.append(streams)
        return wrap(count()) if streams else len(runs)

    async with in_process([numbers]) as http:
        for streams in (True, True, False, False):
            response = await http.post("/numbers", json=streams, headers={"Idempotency-Key": "a"})
            assert (response.status_code, len(response.text.split())) == (200, 20 if streams else 1)
    assert runs == [True, True, False]


@in_both_forms
async def test_a_stream_that_is_refused_after_its_flow_has_run_is_not_repeated(wrap):
    charges = []

    @flow
    async def news():
        yield "hello"
        await asyncio.Event().wait()

    @flow(http="GET /numbers")
    async def numbers() -> AsyncIterator[str] | StreamingResponse:
        charges.append(1)
        return wrap(count())

    async with (
        serving([news, numbers], max_streams=1) as send,
        HttpClient(send.server.address) as client,
        aclosing(client.stream("/news")) as items,
    ):
        await anext(items)
        with pytest.raises(HttpCallError, match="has run, but its stream cannot start"):
            await client.call("GET /numbers")
        assert charges == [1]
        to_browser = await send("GET /numbers", headers=EVENTS)
    assert (to_browser.status, to_browser.body["type"]) == (503, "urn:holon:failed")


@in_both_forms
@pytest.mark.parametrize("drain_s", [0, 60])
@pytest.mark.parametrize("turns", range(-3, 9))
async def test_a_drain_may_start_in_any_turn_around_the_return_of_a_stream(wrap, drain_s, turns):
    runs = []
    may_return = asyncio.Event()

    async def wait_turns(number):
        for _ in range(number):
            await asyncio.sleep(0)

    @flow
    async def numbers():
        runs.append(1)
        await may_return.wait()
        await wait_turns(-turns)
        return wrap(count())

    async with in_process([numbers]) as http:
        calling = asyncio.create_task(http.post("/numbers"))
        await until(lambda: runs)
        may_return.set()
        await wait_turns(turns)
        await http.server.drain(drain_s)
        await http.server.stop()
        try:
            lines = (await calling).text.splitlines()
        except ResponseCutOff:
            assert drain_s == 0
            return
    if drain_s:
        assert [int(json.loads(line)) for line in lines] == list(range(20))
    else:
        assert json.loads(lines[-1])["type"] in ("urn:holon:cancelled", "urn:holon:failed")

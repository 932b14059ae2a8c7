"""Streams, as `HttpClient` reads them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from holon_actors import flow
from holon_actors.integrations.http import (
    HttpCallError,
    HttpCallTimeout,
    HttpClient,
    HttpServer,
    HttpServerUnreachable,
)
from holon_actors.serving import Code
from tests.support.waiting import until

EVENTS = "text/event-stream"
seen: list[str] = []


@flow
async def each(items: list[Any]) -> AsyncIterator[Any]:
    for item in items:
        if item == "fail":
            raise ValueError("secret")
        yield item


@flow
async def stall() -> AsyncIterator[int]:
    try:
        yield 1
        await asyncio.Event().wait()
    finally:
        seen.append("ended")


@flow
def one() -> int:
    seen.append("ran")
    return 1


@pytest.fixture
async def server() -> AsyncIterator[HttpServer]:
    seen.clear()
    async with HttpServer(flows=[each, stall, one]) as served:
        yield served


@pytest.fixture
async def client(server: HttpServer) -> AsyncIterator[HttpClient]:
    async with HttpClient(server.address) as made:
        yield made


@pytest.mark.parametrize(
    "items",
    [[], [None, "a\n\nb\u2028", {"type": "urn:holon:failed", "status": 500}], ["x" * 900_000, 1]],
    ids=["none", "like errors and ends", "large"],
)
async def test_a_stream_has_the_items_of_its_flow(client: HttpClient, items: list[Any]) -> None:
    assert [item async for item in client.stream("/each", items)] == items


async def test_an_error_comes_after_the_items_before_it(client: HttpClient) -> None:
    items = client.stream("/each", [1, "fail"])
    assert await anext(items) == 1
    with pytest.raises(HttpCallError, match="failed") as caught:
        await anext(items)
    assert (caught.value.status, caught.value.code) == (500, Code.FAILED)


async def test_wrong_input_is_refused_as_for_a_call(client: HttpClient) -> None:
    with pytest.raises(HttpCallError) as caught:
        await anext(client.stream("/each", 5))
    assert (caught.value.status, caught.value.code) == (422, Code.INVALID_INPUT)


async def test_a_reader_that_closes_its_stream_ends_the_flow(client: HttpClient) -> None:
    async with aclosing(client.stream("/stall")) as items:
        assert await anext(items) == 1
    await until(lambda: seen == ["ended"])


async def test_the_timeout_is_for_the_whole_stream(client: HttpClient) -> None:
    with pytest.raises(HttpCallTimeout):
        async for _ in client.stream("/stall", timeout=0.1):
            pass


async def test_a_drain_ends_streams_that_take_too_long(
    server: HttpServer, client: HttpClient
) -> None:
    items = client.stream("/stall")
    await anext(items)
    assert await server.drain(0.0) == 1
    with pytest.raises(HttpCallError) as caught:
        await anext(items)
    assert caught.value.code is Code.CANCELLED
    with pytest.raises(HttpCallError) as refused:
        await anext(client.stream("/stall", again=False))
    assert refused.value.code is Code.DRAINING


async def test_the_wrong_verb_names_the_right_one(client: HttpClient) -> None:
    with pytest.raises(HttpCallError, match="use call"):
        await anext(client.stream("/one"))
    assert not seen
    with pytest.raises(HttpCallError, match="use stream"):
        await client.call("/each", [1])


async def test_a_stream_that_was_refused_is_asked_for_again_and_needs_its_end() -> None:
    draining = web.json_response({"type": "urn:holon:draining", "detail": "later"}, status=503)
    answers = [draining, web.Response(body=b"data: 1\n\n", content_type=EVENTS)]

    async def answer(_: web.BaseRequest) -> web.Response:
        return answers.pop(0)

    async with RawTestServer(answer) as other, HttpClient(str(other.make_url("/"))) as client:
        items = client.stream("/any")
        assert await anext(items) == 1
        with pytest.raises(HttpServerUnreachable, match="interrupted"):
            await anext(items)

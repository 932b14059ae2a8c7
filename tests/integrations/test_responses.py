"""A `Response` outside of HTTP: engines, the mesh, gRPC, consumers, jobs and `memoize`."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest
from pydantic import BaseModel

from holon_actors import Conflict, Engine, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.flows.signatures.schema import output_schema
from holon_actors.integrations.grpc import GrpcCallError, GrpcClient, GrpcServer
from holon_actors.integrations.http import Cookie, Response
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.mesh.plain_results import without_classes
from tests.integrations.scripted_broker import Broker, ScriptedConsumer
from tests.support.waiting import until


class Note(BaseModel):
    text: str


class Row(Note):
    owner: str = "hidden"


SETTINGS = {"status": 201, "headers": {"Location": "/a"}, "cookies": [Cookie("a", "1")]}
WHOLE = Response(Note(text="tea"), **SETTINGS)


def create(text: str) -> Response[Note]:
    return Response(Note(text=text), **SETTINGS)


def create_row(text: str) -> Response[Note]:
    return Response(Row(text=text), **SETTINGS)


def stale() -> None:
    raise Conflict("stale", status=404, headers={"ETag": '"2"'})


async def twice() -> AsyncIterator[Response[Note]]:
    yield WHOLE
    yield WHOLE


@pytest.mark.parametrize("isolation", ["thread", pytest.param("process", marks=pytest.mark.system)])
async def test_direct_calls_and_engines_return_the_whole_response(isolation):
    made = flow(create, isolation=isolation)
    async with Engine() as engine:
        assert made("tea") == await engine.execute(made, "tea") == WHOLE
        with pytest.raises(Conflict) as raised:
            await engine.execute(flow(stale, isolation=isolation))
    assert (raised.value.status, raised.value.headers) == (404, {"ETag": '"2"'})


@pytest.mark.system
async def test_the_mesh_returns_the_whole_response_also_under_a_key():
    async with (
        MeshNode(name="notes", port=0, flows=[create, stale, twice]) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as router,
    ):
        for key in (None, "k", "k"):
            assert await router.call("create", "tea", idempotency_key=key) == WHOLE
        assert [item async for item in router.stream("twice")] == [WHOLE, WHOLE]
        with pytest.raises(Conflict) as raised:
            await router.call("stale")
    assert (raised.value.status, raised.value.headers) == (404, {"ETag": '"2"'})
    assert without_classes(WHOLE) == Response({"text": "tea"}, **SETTINGS)


@pytest.mark.system
async def test_grpc_sends_only_the_value_and_goes_by_the_class_of_a_rejection():
    async with (
        GrpcServer(flows=[create_row, stale, twice]) as server,
        GrpcClient(server.address) as client,
    ):
        for key in (None, "k", "k"):
            assert await client.call("create_row", "tea", idempotency_key=key) == {"text": "tea"}
        with pytest.raises(GrpcCallError) as raised:
            await client.call("stale")
        assert "FAILED_PRECONDITION" in str(raised.value.status)
        items = client.stream("twice")
        assert await anext(items) == {"text": "tea"}
        with pytest.raises(GrpcCallError, match="failed"):
            await anext(items)
    assert [*output_schema(flow(create), numbered=True)["properties"]] == ["text"]


async def test_a_consumer_writes_only_the_value():
    broker = Broker(*[b'"tea"'] * 3)
    for message in broker.new[1:]:
        message.key, message.headers = b"in order", {"idempotency-key": "k"}
    async with ScriptedConsumer(broker, create_row):
        await until(lambda: len(broker.settled) == 3)
    assert [json.loads(each.result) for each in broker.settled] == [{"text": "tea"}] * 3


async def test_a_consumer_of_bytes_writes_only_the_value():
    def upper(content: bytes) -> Response[bytes]:
        return Response(content.upper(), status=201)

    broker = Broker(b"tea")
    async with ScriptedConsumer(broker, upper, format="bytes"):
        await until(lambda: broker.settled)
    assert broker.settled[0].result == b"TEA"


@pytest.mark.system
async def test_a_step_of_a_job_may_return_a_response(tmp_path):
    @flow(durable=True)
    async def job() -> str:
        made = await flows.step(create, "tea")
        return f"{made.status} {made.value.text}"

    async with DurableEngine(tmp_path / "jobs.db", flows=[job]) as engine:
        assert await engine.execute(job) == "201 tea"


# --- memoize ---


def numbered(number: int, cookies: bool) -> Response[int]:
    return Response(number, status=201, cookies=[Cookie("id", str(number))] * cookies)


@pytest.mark.parametrize(("cookies", "expected"), [(False, [0, 0, 0, 0]), (True, [0, 1, 2, 3])])
async def test_memoize_neither_keeps_nor_shares_a_response_with_cookies(cookies, expected):
    numbers = count()

    @flows.memoize
    async def log_in() -> Response[int]:
        return numbered(next(numbers), cookies)

    found = [*await asyncio.gather(log_in(), log_in(), log_in()), await log_in()]
    assert found == [numbered(each, cookies) for each in expected]


def test_threads_do_not_share_one_either():
    numbers, arrived = count(), threading.Semaphore(0)

    def key() -> int:
        arrived.release()
        return 0

    def log_in() -> Response[int]:
        number = next(numbers)
        for _ in range(3 if number == 0 else 0):
            arrived.acquire()
        return numbered(number, True)

    cached = flows.memoize(log_in, key=key)
    with ThreadPoolExecutor(3) as threads:
        found = [*threads.map(lambda _: cached(), range(3)), cached()]
    assert sorted(each.value for each in found) == [0, 1, 2, 3]


def test_memoize_finds_cookies_among_the_results_of_branches():
    numbers = count()
    cached = flows.memoize(flows.parallel([lambda _: numbered(next(numbers), True), str]))
    assert [cached(1)[0].value for _ in range(2)] == [0, 1]

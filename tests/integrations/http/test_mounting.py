"""The server within applications that users have: aiohttp, Starlette and FastAPI."""

from __future__ import annotations

import asyncio
import itertools
import threading
from collections.abc import AsyncIterator
from typing import Any

import httpx
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer
from fastapi import FastAPI
from starlette.applications import Starlette
from starlette.routing import Mount

from holon_actors import flow
from holon_actors.integrations.http import HttpServer
from tests.integrations.http.test_app import Browser
from tests.serving.starts import iterations
from tests.support.waiting import until


@flow
def add(x: int, y: int = 1) -> int:
    return x + y


@flow
async def count(n: int) -> AsyncIterator[int]:
    for number in range(n):
        yield number


def starlette(server: HttpServer) -> Any:
    return Starlette(routes=[Mount("/flows", app=server.asgi)])


def fastapi(server: HttpServer) -> Any:
    app = FastAPI()
    app.mount("/flows", server.asgi)
    return app


def fastapi_client(app: Any) -> Any:
    from fastapi.testclient import TestClient  # it warns of its own dependencies

    return TestClient(app)


@pytest.mark.parametrize("mounted", [starlette, fastapi])
async def test_flows_answer_below_the_path_where_an_asgi_application_has_them(mounted: Any) -> None:
    server = HttpServer(flows=[add, count])
    transport = httpx.ASGITransport(mounted(server))
    async with httpx.AsyncClient(transport=transport, base_url="http://here") as client:
        assert (await client.post("/flows/add", json={"x": 5, "y": 3})).json() == 8
        assert (await client.post("/flows/add", json={"x": "five"})).status_code == 422
        assert (await client.post("/flows/add", content=b"x" * 2_000_000)).status_code == 413
        assert (await client.post("/flows/count", json=2)).text == "0\n1\n"
        assert (await client.get("/flows/readyz")).text == "ok\n"
    await server.stop()


@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::UserWarning")
def test_the_test_client_of_fastapi_may_begin_an_event_loop_for_each_request() -> None:
    app = FastAPI()
    app.mount("/flows", HttpServer(flows=[add, count]).asgi)
    app.mount("/others", HttpServer(flows=[add]).asgi)
    client = fastapi_client(app)
    for _ in range(2):
        assert client.post("/flows/add", json={"x": 5}).json() == 6
        assert client.post("/others/add", json={"x": 5}).json() == 6
        assert client.post("/flows/count", json=2).text == "0\n1\n"


@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::UserWarning")
def test_the_threads_of_a_mounted_server_end_with_its_event_loop() -> None:
    before = set(threading.enumerate())
    server = HttpServer(flows=[add.with_meta(isolation="thread")])
    client = fastapi_client(fastapi(server))
    for _ in range(2):
        assert client.post("/flows/add", json={"x": 5}).json() == 6
    for thread in set(threading.enumerate()) - before:
        thread.join(30.0)
        assert not thread.is_alive(), thread.name
    asyncio.run(server.stop())  # in yet another loop


@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::UserWarning")
def test_idempotency_keys_outlast_the_event_loop_of_a_request() -> None:
    numbers = itertools.count()
    client = fastapi_client(fastapi(HttpServer(flows={"next": lambda: next(numbers)})))
    for _ in range(2):
        assert client.post("/flows/next", headers={"Idempotency-Key": "k"}).json() == 0


async def test_a_stop_before_or_during_the_first_request_leaves_no_engine_running() -> None:
    for count in itertools.count():
        server = HttpServer(flows=[add])
        first = asyncio.ensure_future(Browser(server).send("POST", "/add", {"x": 5}))
        await iterations(count)
        had_begun = server.ready
        await server.stop()
        assert (await first)[0] in (200, 503)
        assert (await Browser(server).send("POST", "/add", {"x": 5}))[0] == 503
        assert server._engine.state in ("new", "closed")
        if had_begun:
            return


@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::UserWarning")
def test_an_application_may_be_started_again_after_its_end() -> None:
    server = HttpServer(flows=[add])
    for _ in range(2):
        with fastapi_client(server.asgi) as client:
            assert client.post("/add", json={"x": 5}).json() == 6
        assert server._engine.state == "closed"


async def test_flows_answer_within_an_application_of_aiohttp() -> None:
    server = HttpServer(flows=[add])
    outer = web.Application()
    outer.add_subapp("/flows", server.application())
    async with TestClient(TestServer(outer)) as client:
        response = await client.post("/flows/add", json={"x": 5})
        assert await response.json() == 6
    await server.stop()


async def test_a_caller_of_an_asgi_server_that_leaves_ends_an_idempotent_flow() -> None:
    seen: list[str] = []

    @flow(idempotent=True)
    async def wait(_: None) -> None:
        seen.append("begun")
        try:
            await asyncio.Event().wait()
        finally:
            seen.append("ended")

    server = HttpServer(flows=[wait])
    leave = asyncio.Event()
    messages = iter([{"type": "http.request", "body": b"null"}])

    async def receive() -> dict[str, Any]:
        message = next(messages, None)
        if message is None:
            await leave.wait()
        return message or {"type": "http.disconnect"}

    async def send(_: dict[str, Any]) -> None:
        """Nobody reads."""

    scope = {"type": "http", "method": "POST", "path": "/wait", "headers": []}
    answering = asyncio.ensure_future(server.asgi(scope, receive, send))
    await until(lambda: seen)
    leave.set()
    await asyncio.wait([answering])
    await until(lambda: seen == ["begun", "ended"])
    await server.stop()


async def test_the_openapi_document_says_where_the_flows_are_mounted() -> None:
    server = HttpServer(flows=[add])
    transport = httpx.ASGITransport(fastapi(server))
    async with httpx.AsyncClient(transport=transport, base_url="http://here") as client:
        assert (await client.get("/flows/openapi.json")).json()["servers"] == [{"url": "/flows"}]
    app = web.Application()
    app.add_subapp("/v1/flows", server.application())
    async with TestClient(TestServer(app)) as other, other.get("/v1/flows/openapi.json") as found:
        assert (await found.json())["servers"] == [{"url": "/v1/flows"}]

"""The server within applications that users have: aiohttp, Starlette and FastAPI."""

from __future__ import annotations

import asyncio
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
def test_an_application_may_be_started_again_after_its_end() -> None:
    server = HttpServer(flows=[add])
    for _ in range(2):
        with fastapi_client(server.asgi) as client:
            assert client.post("/add", json={"x": 5}).json() == 6
        assert server._engine._state == "closed"


async def test_flows_answer_within_an_application_of_aiohttp() -> None:
    server = HttpServer(flows=[add])
    outer = web.Application()
    outer.add_subapp("/flows", server.application())
    async with TestClient(TestServer(outer)) as client:
        response = await client.post("/flows/add", json={"x": 5})
        assert await response.json() == 6
    await server.stop()


async def test_a_caller_of_an_asgi_server_that_leaves_ends_the_flow() -> None:
    seen: list[str] = []

    @flow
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

"""A real server with a client that returns status and body."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

import aiohttp
import httpx
import pytest
from yarl import URL

from holon_actors.integrations.http import HttpServer


class Reply(NamedTuple):
    status: int
    body: Any
    headers: Any


@asynccontextmanager
async def serving(flows: Any, **options: Any):
    """Yield `send("GET /path", ...)`, which takes the arguments of aiohttp's `request`."""
    async with HttpServer(flows=flows, **options) as server, aiohttp.ClientSession() as http:

        async def send(line: str, **given: Any) -> Reply:
            method, path = line.split(" ")
            url = URL(server.address + path, encoded=True)
            async with http.request(method, url, **given) as response:
                body = await response.read()
            is_json = body and response.content_type.endswith(("/json", "+json"))
            return Reply(response.status, json.loads(body) if is_json else body, response.headers)

        send.server, send.http = server, http
        yield send


@asynccontextmanager
async def in_process(flows: Any, **options: Any):
    """Yield an httpx client that calls a server through ASGI, with `http.server`."""
    server = HttpServer(flows=flows, **options)
    transport = httpx.ASGITransport(server.asgi)
    try:
        async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1") as http:
            http.server = server
            yield http
    finally:
        await server.stop()


@pytest.fixture(params=["aiohttp", "asgi"])
def in_each_shell(request: pytest.FixtureRequest):
    """`async with in_each_shell(flows) as http` gives an httpx client, with `http.server`."""

    @asynccontextmanager
    async def connected(flows: Any, **options: Any):
        server = HttpServer(flows=flows, **options)
        if request.param == "asgi":
            transport, address = httpx.ASGITransport(server.asgi), "http://127.0.0.1"
        else:
            await server.start()
            transport, address = httpx.AsyncHTTPTransport(verify=False), server.address
        try:
            async with httpx.AsyncClient(transport=transport, base_url=address) as http:
                http.server = server
                yield http
        finally:
            await server.stop()

    return connected

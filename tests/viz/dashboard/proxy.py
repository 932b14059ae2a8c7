"""A reverse proxy that serves a dashboard below a path, and asks for a password."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import aiohttp
from aiohttp import web
from aiohttp.test_utils import TestServer

__all__ = ["CREDENTIALS", "proxy_for"]

CREDENTIALS = {"username": "ada", "password": "secret"}
_PATH = "/tools/holon/"
_AUTHORIZATION = f"Basic {b64encode(':'.join(CREDENTIALS.values()).encode()).decode()}"


@asynccontextmanager
async def proxy_for(address: str) -> AsyncIterator[str]:
    """Yield the URL of the page. As nginx does, it buffers a response unless that says not to."""

    async def forward(request: web.Request) -> web.StreamResponse:
        if request.headers.get("Authorization") != _AUTHORIZATION:
            return web.Response(status=401, headers={"WWW-Authenticate": 'Basic realm="tools"'})
        async with session.get(f"{address}/{request.raw_path.removeprefix(_PATH)}") as found:
            headers = {"Content-Type": found.headers["Content-Type"]}
            if found.headers.get("X-Accel-Buffering") != "no":
                return web.Response(body=await found.read(), status=found.status, headers=headers)
            response = web.StreamResponse(headers=headers)
            with suppress(ConnectionResetError):  # the page was closed
                await response.prepare(request)
                async for data in found.content.iter_any():
                    await response.write(data)
            return response

    application = web.Application()
    application.router.add_get(_PATH + "{rest:.*}", forward)
    async with aiohttp.ClientSession() as session, TestServer(application) as server:
        yield str(server.make_url(_PATH))

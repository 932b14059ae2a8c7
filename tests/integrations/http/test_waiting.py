"""Streams that take long, and a server that is not there yet."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator

import pytest

from holon_actors import flow
from holon_actors.integrations.http import HttpClient, HttpServer, HttpServerUnreachable
from holon_actors.integrations.http.messages import Request
from tests.actors.kit import virtual


@flow(pure=True)
async def slowly(steps: int) -> AsyncIterator[int]:
    for step in range(steps):
        await asyncio.sleep(40)
        yield step


async def timeline(accept: str) -> list[tuple[int, bytes]]:
    """Return the seconds at which the response begins, and at which each piece comes."""

    async def read() -> bytes:
        return b""

    server, clock = HttpServer(flows=[slowly]), asyncio.get_running_loop().time
    began = clock()
    response = await server.answer(
        Request(
            method="GET", path="/slowly", query="steps=2", headers={"accept": accept}, read=read
        )
    )
    found = [(round(clock() - began), b"%d" % response.status)]
    found += [(round(clock() - began), piece) async for piece in response.body]
    await server.stop()
    return found


@virtual
async def test_a_stream_has_no_time_limit_and_its_first_item_decides_the_status() -> None:
    assert await timeline("*/*") == [(40, b"200"), (40, b"0\n"), (80, b"1\n")]


@virtual
async def test_events_begin_after_fifteen_seconds_and_have_comments_while_they_are_idle() -> None:
    found = await timeline("text/event-stream")
    assert found[:4] == [(15, b"200"), (15, b":\n\n"), (30, b":\n\n"), (40, b"data: 0\n\n")]
    assert found[-2:] == [(80, b"data: 1\n\n"), (80, b"event: end\ndata: null\n\n")]


async def test_the_client_retries_a_refused_connection_unless_it_is_told_not_to() -> None:
    with socket.socket() as reserved:  # bound, so that nobody else gets it, and not listening
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        async with HttpClient(f"http://127.0.0.1:{port}") as client:
            calling = asyncio.ensure_future(client.call("/len", "tea", timeout=120))
            with pytest.raises(HttpServerUnreachable):
                await client.call("/len", "tea", again=False)
            async with HttpServer(port=port, flows=[len]):
                assert await calling == 3

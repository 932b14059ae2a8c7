"""What ASGI servers send, and what they get."""

from __future__ import annotations

import asyncio
import gzip
from collections.abc import AsyncIterator
from typing import Any

import pytest

from holon_actors import flow
from holon_actors.integrations.http import HttpServer
from tests.support.waiting import until

ended: list[str] = []


@flow(pure=True)
def echo(value: Any) -> Any:
    return value


@flow(pure=True)
async def wait(value: Any) -> None:
    ended.append("begun")
    try:
        await asyncio.Event().wait()
    finally:
        ended.append("ended")


@pytest.fixture
async def server() -> AsyncIterator[HttpServer]:
    ended.clear()
    served = HttpServer(flows=[echo, wait])
    yield served
    await served.stop()


class Caller:
    """Sends a request in parts, and then leaves, or waits for the answer."""

    def __init__(self, *parts: bytes, leaves: bool = False, more: bool = False) -> None:
        last = len(parts) - 1
        self._messages = [
            {"type": "http.request", "body": part, "more_body": more or number < last}
            for number, part in enumerate(parts)
        ]
        self.leaves = asyncio.Event()
        if leaves:
            self.leaves.set()
        self.got: list[dict[str, Any]] = []

    async def receive(self) -> dict[str, Any]:
        if self._messages:
            return self._messages.pop(0)
        await self.leaves.wait()
        return {"type": "http.disconnect"}

    async def send(self, message: dict[str, Any]) -> None:
        self.got.append(message)

    async def call(
        self, server: HttpServer, method: str = "POST", **more: Any
    ) -> tuple[int, bytes]:
        scope = {"type": "http", "method": method, "path": "/echo", "headers": []} | more
        await server.asgi(scope, self.receive, self.send)
        body = b"".join(message.get("body", b"") for message in self.got)
        return (self.got[0]["status"] if self.got else 0), body


async def test_a_body_in_parts_is_read_whole(server: HttpServer) -> None:
    assert await Caller(b"[1,", b"2]").call(server) == (200, b"[1, 2]")


@pytest.mark.slow
async def test_a_compressed_body_is_unpacked_within_the_limit(server: HttpServer) -> None:
    headers = [(b"Content-Encoding", b"gzip")]
    assert await Caller(gzip.compress(b"[1]")).call(server, headers=headers) == (200, b"[1]")
    large = gzip.compress(b"1" * 50_000_000)
    assert (await Caller(large).call(server, headers=headers))[0] == 413
    assert (await Caller(b"no gzip").call(server, headers=headers))[0] == 400


async def test_a_flow_gets_all_of_a_compressed_body_or_nothing(server: HttpServer) -> None:
    headers = [(b"Content-Encoding", b"gzip")]
    member = gzip.compress(b"12")
    assert await Caller(member * 2).call(server, headers=headers) == (200, b"1212")
    for body in (member[:-8], member + b"3", member * 1_001):
        assert (await Caller(body).call(server, headers=headers))[0] == 400


async def test_a_body_that_does_not_end_is_given_up(
    server: HttpServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server._limits, "wait_s", 0.01)
    assert (await Caller(b"[", more=True).call(server))[0] == 408


async def test_a_caller_that_leaves_within_its_body_is_no_error(server: HttpServer) -> None:
    assert await Caller(b"[", more=True, leaves=True).call(server) == (0, b"")


async def test_a_caller_that_leaves_ends_a_flow_that_it_reads(server: HttpServer) -> None:
    caller = Caller()
    calling = asyncio.ensure_future(
        caller.call(server, "GET", path="/wait", query_string=b"value=1")
    )
    await until(lambda: ended)
    assert ended == ["begun"]
    caller.leaves.set()
    assert await calling == (0, b"")
    await until(lambda: ended == ["begun", "ended"])


async def test_a_request_that_is_cancelled_as_its_caller_leaves_stays_cancelled(
    server: HttpServer,
) -> None:
    caller = Caller(b"1")
    calling = asyncio.ensure_future(caller.call(server, path="/wait"))
    await until(lambda: ended)
    caller.leaves.set()
    calling.cancel()
    await asyncio.wait([calling])
    assert calling.cancelled()


async def test_head_has_the_length_and_no_body(server: HttpServer) -> None:
    caller = Caller()
    found = await caller.call(server, "HEAD", query_string=b"value=[1]")
    assert found == (200, b"")
    assert (b"content-length", b"3") in caller.got[0]["headers"]


async def test_http_2_gets_no_header_that_it_forbids(server: HttpServer) -> None:
    headers = [(b"content-length", b"100000000")]
    for version, expected in (("1.1", True), ("2", False)):
        caller = Caller()
        assert (await caller.call(server, headers=headers, http_version=version))[0] == 413
        assert ((b"connection", b"close") in caller.got[0]["headers"]) is expected


async def test_a_websocket_is_closed(server: HttpServer) -> None:
    caller = Caller(b"")
    await server.asgi({"type": "websocket"}, caller.receive, caller.send)
    assert caller.got == [{"type": "websocket.close"}]

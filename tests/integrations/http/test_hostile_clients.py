"""Clients that are slow, wasteful or rude, over real sockets."""

from __future__ import annotations

import asyncio
import gzip
import itertools
import json
import logging
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from typing import Any

import aiohttp
import pytest
from holon_transports import EndpointInUse

from holon_actors import ConfigError, flow
from holon_actors.integrations.http import HttpServer, server
from holon_actors.integrations.http.body_reading import BodyLimits
from holon_actors.integrations.http.messages import Request
from tests.support.waiting import until

HEAD = b"POST /echo HTTP/1.1\r\nHost: x\r\n"
seen: list[str] = []


@flow(pure=True)
def echo(value: Any) -> Any:
    return value


@flow
async def endless(_: None) -> AsyncIterator[str]:
    seen.append("begun")
    try:
        while True:
            yield "x" * 100_000
    finally:
        seen.append("ended")


@flow(isolation="thread")
def in_a_thread(_: None) -> Iterator[int]:
    try:
        for number in itertools.count():
            seen.append(f"item {number}")
            yield number
    finally:
        seen.append("ended")


@pytest.fixture
async def served() -> AsyncIterator[HttpServer]:
    seen.clear()
    async with HttpServer(flows=[echo, endless]) as serving:
        yield serving


async def sent(served: HttpServer, data: bytes, end: bytes | None = None) -> bytes:
    """Return what comes back, up to `end` or until the server closes the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
    writer.write(data)
    try:
        async with asyncio.timeout(30):
            return await (reader.read() if end is None else reader.readuntil(end))
    finally:
        writer.close()


async def test_a_body_of_100_mb_is_refused_before_it_is_sent(served: HttpServer) -> None:
    answer = await sent(served, HEAD + b"Content-Length: 100000000\r\n\r\n", b"\r\n\r\n")
    assert answer.startswith(b"HTTP/1.1 413")
    assert b"Connection: close" in answer


async def test_a_caller_that_waits_is_asked_only_for_a_body_that_fits(served: HttpServer) -> None:
    head = HEAD + b"Expect: 100-continue\r\nContent-Length: 100000000\r\n\r\n"
    assert (await sent(served, head, b"\r\n\r\n")).startswith(b"HTTP/1.1 413")
    async with (
        aiohttp.ClientSession(served.address) as web,
        web.post("/echo", json=[1], expect100=True) as response,
    ):
        assert await response.json() == [1]


@pytest.mark.slow
async def test_a_small_body_that_unpacks_to_a_large_one_is_refused(served: HttpServer) -> None:
    body = gzip.compress(b"1" * 50_000_000)
    head = b"Content-Encoding: gzip\r\nContent-Length: %d\r\n\r\n" % len(body)
    assert (await sent(served, HEAD + head + body)).startswith(b"HTTP/1.1 413")


async def test_requests_that_are_malformed_are_refused_without_a_traceback_in_the_log(
    served: HttpServer, caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(logging.INFO):
        headers = b"".join(b"h%d: 1\r\n" % number for number in range(10_000))
        for data in (HEAD + headers + b"\r\n", b"BREW /echo HTTP/1.1\r\n\r\n", b"\xff\x00\r\n\r\n"):
            assert b" 400 " in (await sent(served, data)).partition(b"\r\n")[0]
    assert not [record for record in caplog.records if record.exc_info]


async def test_a_body_that_comes_a_byte_a_second_is_given_up(
    served: HttpServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(served._limits, "wait_s", 0.01)
    answer = await sent(served, HEAD + b"Content-Length: 5\r\n\r\n1", b"\r\n\r\n")
    assert answer.startswith(b"HTTP/1.1 408")


async def test_headers_that_do_not_end_are_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "IDLE_S", 0.01)
    async with HttpServer(flows=[echo]) as served:
        with suppress(ConnectionError):  # the time may be over before the server has read them
            assert await sent(served, HEAD) == b""


def test_an_upload_over_a_slow_line_has_time_for_what_it_has_sent() -> None:
    limits = BodyLimits(10_000_000, wait_s=20, rate_min=1_000)
    assert limits.ends_at(100.0, 0) == 120.0
    assert limits.ends_at(100.0, 60_000) == 180.0


async def test_requests_in_a_row_are_answered_in_their_order(served: HttpServer) -> None:
    requests = [HEAD + b"Content-Length: 1\r\n\r\n%d" % number for number in range(5)]
    last = HEAD + b"Connection: close\r\nContent-Length: 1\r\n\r\n5"
    answers = (await sent(served, b"".join([*requests, last]))).split(b"HTTP/1.1 200 OK")
    assert [answer[-1:] for answer in answers[1:]] == [b"0", b"1", b"2", b"3", b"4", b"5"]


async def test_a_stream_ends_with_a_reader_that_leaves(served: HttpServer) -> None:
    async with aiohttp.ClientSession() as client:
        async with client.post(f"{served.address}/endless") as response:
            assert await response.content.readline() == json.dumps("x" * 100_000).encode() + b"\n"
        await until(lambda: seen == ["begun", "ended"])


@pytest.mark.parametrize("leaves", [True, False], ids=["reader leaves", "drain"])
async def test_a_thread_that_waits_for_a_reader_is_free_once_its_stream_is_over(
    leaves: bool,
) -> None:
    async def read() -> bytes:
        return b""

    seen.clear()
    async with HttpServer(flows=[in_a_thread]) as served:
        response = await served.answer(Request(method="POST", path="/in_a_thread", read=read))
        assert not isinstance(response.body, bytes)
        await until(lambda: "item 1" in seen)  # nobody has read the one before
        await (response.body.aclose() if leaves else served.drain(0.0))
        await until(lambda: "ended" in seen and not served._engine.stats().leases)


async def test_a_reader_that_stops_does_not_hold_up_the_end(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    seen.clear()
    monkeypatch.setattr(server, "SEND_S", 0.01)
    served = HttpServer(flows=[endless])
    await served.start()
    reader, writer = await asyncio.open_connection("127.0.0.1", served.port, limit=1_000)
    writer.write(b"POST /endless HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n")
    await reader.readuntil(b"\r\n")
    assert await served.drain(0.01) == 1
    await served.stop()
    writer.close()
    await until(lambda: seen == ["begun", "ended"])


async def test_connections_close_while_the_server_drains(served: HttpServer) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
    writer.write(HEAD + b"Content-Length: 1\r\n\r\n1")
    assert b"Connection: close" not in await reader.readuntil(b"\r\n\r\n1")
    await served.drain()
    writer.write(HEAD + b"Content-Length: 1\r\n\r\n1")
    answer = await reader.read()  # up to the end of the connection
    assert answer.startswith(b"HTTP/1.1 503")
    assert b"Connection: close" in answer
    assert b"Retry-After: " in answer
    writer.close()


async def test_a_server_starts_once_and_leaves_nothing_behind_if_it_cannot(
    served: HttpServer,
) -> None:
    with pytest.raises(ConfigError, match="started before"):
        await served.start()
    other = HttpServer(flows=[echo], port=served.port)
    with pytest.raises(EndpointInUse):
        await other.start()
    assert other._engine.state == "closed"

"""Paths, pages, options and the life of a server."""

from __future__ import annotations

import asyncio
import logging
import os
import re
import signal
import socket
import threading
from typing import Any

import aiohttp
import pytest
from holon_transports import EndpointInUse

from holon_actors import ConfigError, Engine, RateLimit, flow
from holon_actors.flows import FlowInputError
from holon_actors.integrations.http import HttpServer
from holon_actors.integrations.http.problems import problem_of
from holon_actors.runtime import EngineOverloaded
from holon_actors.serving import Answer, Code
from tests.integrations.http.test_app import Browser
from tests.serving.starts import Starts
from tests.support.waiting import until


def versioned(version: str | None) -> Any:
    return flow(lambda _: version, name="which", version=version)


@flow
def fail(_: None) -> None:
    raise ValueError("secret")


async def test_each_version_of_a_flow_has_a_path_and_the_last_one_the_usual_path() -> None:
    server = HttpServer(flows=[versioned("1"), versioned("2"), versioned("3")])
    browser = Browser(server)
    paths = ("/which", "/which@1", "/which@2", "/which@3")
    assert [(await browser.send("POST", path))[1] for path in paths] == ["3", "1", "2", "3"]
    await server.stop()


@pytest.mark.parametrize(
    "flows",
    [
        [versioned(None), versioned("2")],
        {"/which": versioned("1"), "which": versioned("2")},
        {"/a": len, "a": sum},
    ],
)
def test_two_flows_at_one_path_are_refused(flows: Any) -> None:
    with pytest.raises(ConfigError):
        HttpServer(flows=flows)


async def test_paths_may_have_slashes_and_one_flow_several_paths() -> None:
    server = HttpServer(flows={"/text/length": len, "/size": len, "/": len})
    browser = Browser(server)
    for path in ("/text/length", "/size", "/"):
        assert (await browser.send("POST", path, "abc"))[:2] == (200, 3)
    await server.stop()


async def test_a_flow_may_have_the_name_of_a_page() -> None:
    server = HttpServer(flows={"docs": len})
    browser = Browser(server)
    assert (await browser.send("POST", "/docs", "abc"))[1] == 3
    assert (await browser.send("GET", "/docs"))[1].startswith(b"<!doctype html>")
    status, _, headers = await browser.send("POST", "/metrics")
    assert (status, headers["Allow"]) == (405, "GET, HEAD, OPTIONS")
    await server.stop()


async def test_the_docs_page_loads_nothing_from_elsewhere_whatever_flows_are_called() -> None:
    evil = '"><script src="https://elsewhere.example/x.js"></script>'
    flows = {
        "https://elsewhere.example/a": len,
        "x": flow(len, name="x", description=evil),
        evil: len,
    }
    server = HttpServer(flows=flows, title=evil)
    _, page, headers = await Browser(server).send("GET", "/docs")
    text = page.decode()
    assert 'elsewhere.example/x.js"' not in text
    assert re.findall('(?:src|href)="(.*?)"', text) == [
        "data:,",
        "docs/swagger-ui.css",
        "docs/swagger-ui-bundle.js",
    ]
    assert "default-src 'none'" in headers["Content-Security-Policy"]
    await server.stop()


async def test_a_caller_gets_no_more_time_than_the_server_allows() -> None:
    @flow
    async def wait(_: None) -> None:
        await until(lambda: False)

    server = HttpServer(flows=[wait], max_timeout="1ms")
    assert (await Browser(server).send("POST", "/wait", request_timeout="1e300"))[0] == 504
    await server.stop()


async def test_the_text_of_an_error_is_in_the_log_alone(caplog: pytest.LogCaptureFixture) -> None:
    server = HttpServer(flows=[fail])
    with caplog.at_level(logging.ERROR, "holon_actors"):
        _, problem, _ = await Browser(server).send("POST", "/fail")
    assert "secret" not in str(problem)
    assert "secret" in caplog.text
    await server.stop()


def test_callers_are_not_all_told_to_return_at_the_same_time() -> None:
    answer = Answer(Code.OVERLOADED, retry_after=9.5)
    after = {int(problem_of(answer, "add").headers["Retry-After"]) for _ in range(200)}
    assert len(after) > 1
    assert 10 <= min(after) <= max(after) <= 20


async def test_one_token_may_be_a_text_and_an_empty_one_is_refused() -> None:
    server = HttpServer(flows=[len], tokens="secret")
    browser = Browser(server)
    assert (await browser.send("POST", "/len", "a", authorization="Bearer s"))[0] == 401
    assert (await browser.send("POST", "/len", "a", authorization="Bearer secret"))[0] == 200
    await server.stop()
    with pytest.raises(ConfigError, match="empty token"):
        HttpServer(flows=[len], tokens=[""])


class TestStarts(Starts):
    """Of an HTTP server."""

    kind = HttpServer


async def test_a_start_that_fails_does_not_wait_for_load_balancers() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        server = HttpServer(flows=[len], port=taken.getsockname()[1], drain_delay=3600.0)
        with pytest.raises(EndpointInUse):
            await server.start()
    assert not server.ready


async def test_run_serves_until_a_signal_comes() -> None:
    server = HttpServer(flows=[len])
    previous = signal.signal(signal.SIGTERM, lambda *_: None)
    try:
        running = asyncio.ensure_future(server.run())
        await until(lambda: signal.getsignal(signal.SIGTERM).__class__.__name__ == "_Handler")
        os.kill(os.getpid(), signal.SIGTERM)
        assert await running == 0
        assert not server.ready
    finally:
        signal.signal(signal.SIGTERM, previous)


async def test_calls_that_come_faster_than_flows_may_run_are_told_so() -> None:
    limit = RateLimit(1, interval=3600.0)
    async with Engine(max_concurrency=1, queue_size=1, rate_limit=limit) as engine:
        server = HttpServer(flows={"/double": lambda x: 2 * x}, engine=engine)
        browser = Browser(server)
        assert (await browser.send("POST", "/double", 1))[:2] == (200, 2)
        calls = [asyncio.ensure_future(browser.send("POST", "/double", 1)) for _ in range(5)]
        done, waiting = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        status, body, headers = done.pop().result()
        assert (status, body["type"]) == (429, "urn:holon:overloaded")
        assert int(headers["Retry-After"]) >= 1
        for each in waiting:
            each.cancel()
        await asyncio.wait(waiting)
        await server.stop()


async def test_a_query_is_decoded_once() -> None:
    @flow(pure=True)
    def same(text: str) -> str:
        return text

    sent = "%41 is 100% + a&b=c"
    async with (
        HttpServer(flows=[same]) as server,
        aiohttp.ClientSession(server.address) as web,
        web.get("/same", params={"text": sent}) as response,
    ):
        assert await response.json() == sent


@pytest.mark.parametrize("is_full", [False, True], ids=["wrong input", "rate limit"])
async def test_a_refusal_that_a_flow_meets_is_its_own_failure(is_full: bool) -> None:
    @flow
    def outer() -> None:
        if is_full:
            raise EngineOverloaded(0, 1.0, by_rate=True)
        raise FlowInputError("inner", "token", "got 'secret'")

    async with HttpServer(flows=[outer]) as server:
        status, problem, _ = await Browser(server).send("POST", "/outer")
    assert (status, "secret" in str(problem)) == (500, False)


async def test_calls_of_a_quick_sync_flow_still_run_concurrently_once_it_blocks() -> None:
    barrier = threading.Barrier(8)

    def meet(blocks: bool) -> bool:
        return blocks and barrier.wait(60) >= 0

    server = HttpServer(flows=[meet])
    for _ in range(200):
        await Browser(server).send("POST", "/meet", False)
    found = await asyncio.gather(*(Browser(server).send("POST", "/meet", True) for _ in range(8)))
    await server.stop()
    assert [each[:2] for each in found] == [(200, True)] * 8

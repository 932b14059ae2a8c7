"""Requests and responses, without a server."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import msgpack
import pytest

from holon_actors import flow
from holon_actors.integrations.http import HttpServer
from holon_actors.integrations.http.messages import Request, Response


@dataclass
class Line:
    name: str
    quantity: int


@flow(pure=True)
def add(x: int, y: int = 1) -> int:
    return x + y


@flow
def total(lines: list[Line]) -> int:
    return sum(line.quantity for line in lines)


@flow
def fail(text: str) -> None:
    raise ValueError(f"secret {text}")


@flow
def size(data: bytes, times: int = 1) -> int:
    return len(data) * times


@flow
def digest(data: bytes) -> str:
    return data.hex()


@flow
def odd(_: None) -> object:
    return object()


@flow
async def count(n: int) -> AsyncIterator[int]:
    for number in range(n):
        yield number
        if number == 2:
            raise RuntimeError("secret")


FLOWS = {f"/{each.meta.name}": each for each in (add, total, fail, odd, size, digest, count)}


class Browser:
    """Sends requests to a server without a socket."""

    def __init__(self, server: HttpServer) -> None:
        self._server = server

    async def send(
        self, method: str, path: str, body: Any = None, **headers: str
    ) -> tuple[int, Any, dict[str, str]]:
        path, _, query = path.partition("?")
        data = body if isinstance(body, bytes) else json.dumps(body).encode()

        async def read() -> bytes:
            return data

        sent = {name.replace("_", "-"): value for name, value in headers.items()}
        if method == "POST":
            sent.setdefault("content-type", "application/json")
        request = Request(method=method, path=path, query=query, headers=sent, read=read)
        response: Response = await self._server.answer(request)
        content = response.body
        if not isinstance(content, bytes):
            return response.status, [chunk async for chunk in content], response.headers
        kind = response.headers.get("Content-Type", "")
        value = json.loads(content) if content and "json" in kind else content
        return response.status, value, response.headers


@pytest.fixture
async def browser() -> AsyncIterator[Browser]:
    server = HttpServer(flows=FLOWS)
    yield Browser(server)
    await server.stop()


@pytest.mark.parametrize(
    ("method", "path", "body", "headers", "status", "says"),
    [
        ("POST", "/add", {"x": "five"}, {}, 422, "'x'"),
        ("POST", "/add", b'{"x": 1', {}, 400, "not JSON"),
        ("POST", "/add", b'{"x": NaN}', {}, 400, "NaN"),
        ("POST", "/add", b'"\xff"', {}, 400, "UTF-8 at byte 1"),
        ("POST", "/add", b"[" * 100_000, {}, 400, "nested"),
        ("POST", "/add", b"\xc1", {"content_type": "application/msgpack"}, 400, "msgpack"),
        ("POST", "/add", b"x", {"content_type": "text/html"}, 415, "application/json"),
        ("POST", "/add", {"x": 1}, {"accept": "text/html"}, 406, "application/json"),
        ("POST", "/add", {"x": 1}, {"request_timeout": "soon"}, 400, "Request-Timeout"),
        ("POST", "/add", {"x": 1}, {"request_timeout": "0"}, 504, ""),
        ("POST", "/add", {"x": 1}, {"idempotency_key": "k" * 256}, 400, "Idempotency-Key"),
        ("PUT", "/add", {"x": 1}, {}, 405, "POST"),
        ("GET", "/total", None, {}, 405, "POST"),
        ("POST", "/none", {"x": 1}, {}, 404, "'none'"),
        ("POST", "/fail", "text", {}, 500, "failed"),
        ("POST", "/odd", None, {}, 500, "not JSON serializable"),
    ],
)
async def test_whatever_is_wrong_is_a_problem_that_says_so(
    browser: Browser,
    method: str,
    path: str,
    body: Any,
    headers: dict[str, str],
    status: int,
    says: str,
) -> None:
    found, problem, sent = await browser.send(method, path, body, **headers)
    assert (found, problem["status"]) == (status, status)
    assert sent["Content-Type"] == "application/problem+json"
    assert says in problem["detail"]
    assert "secret" not in json.dumps(problem)


async def test_a_problem_points_to_each_place_that_does_not_fit(browser: Browser) -> None:
    lines = [{"name": "bolt", "quantity": "many"}, {"name": "nut"}]
    _, problem, _ = await browser.send("POST", "/total", lines)
    assert [each["pointer"] for each in problem["errors"]] == ["#/0/quantity", "#/1/quantity"]
    _, problem, _ = await browser.send("POST", "/add", {"x": []})
    assert [each["pointer"] for each in problem["errors"]] == ["#/x"]


async def test_a_pure_flow_can_be_read_and_kept(browser: Browser) -> None:
    status, value, headers = await browser.send("GET", "/add?x=5&y=3")
    assert (status, value) == (200, 8)
    status, value, kept = await browser.send("GET", "/add?x=5&y=3", if_none_match=headers["ETag"])
    assert (status, value, kept["Content-Type"]) == (304, b"", "application/json")


async def test_msgpack_is_answered_by_msgpack(browser: Browser) -> None:
    body = msgpack.packb({"x": 5})
    _, value, headers = await browser.send("POST", "/add", body, content_type="application/msgpack")
    assert (msgpack.unpackb(value), headers["Content-Type"]) == (6, "application/msgpack")
    _, value, _ = await browser.send("POST", "/add", {"x": 5}, accept="application/msgpack")
    assert msgpack.unpackb(value) == 6


async def test_files_arrive_as_bytes(browser: Browser) -> None:
    head = b'--b\r\nContent-Disposition: form-data; name="'
    file = head + b'data"; filename="a.bin"\r\n\r\n\x00\xff\r\n\r\n'
    body = file + head + b'times"\r\n\r\n2\r\n--b--'
    kind = "multipart/form-data; boundary=b"
    assert (await browser.send("POST", "/size", body, content_type=kind))[1] == 8
    kind = "application/octet-stream"
    assert (await browser.send("POST", "/digest", b"\x00\xff", content_type=kind))[1] == "00ff"
    status, problem, _ = await browser.send(
        "POST", "/size", body, content_type="multipart/form-data"
    )
    assert (status, "boundary" in problem["detail"]) == (400, True)


async def test_a_stream_has_a_line_for_each_item_and_ends_with_its_error(browser: Browser) -> None:
    _, lines, _ = await browser.send("POST", "/count", 2)
    assert lines == [b"0\n", b"1\n"]
    _, events, _ = await browser.send("POST", "/count", 5, accept="text/event-stream")
    assert events[:3] == [b"data: 0\n\n", b"data: 1\n\n", b"data: 2\n\n"]
    assert events[3].startswith(b"event: error\n")
    assert b"secret" not in events[3]


async def test_tokens_are_needed_where_they_are_set_but_not_by_probes() -> None:
    server = HttpServer(flows=FLOWS, tokens=["right"])
    browser = Browser(server)
    for sent in ("", "Bearer wrong", "Basic right"):
        status, _, headers = await browser.send("POST", "/add", {"x": 1}, authorization=sent)
        assert (status, headers["WWW-Authenticate"]) == (401, "Bearer")
    assert (await browser.send("POST", "/add", {"x": 1}, authorization="Bearer right"))[:2] == (
        200,
        2,
    )
    assert (await browser.send("GET", "/readyz"))[0] == 200
    await server.stop()


async def test_pages_of_other_origins_may_call_where_they_are_named() -> None:
    server = HttpServer(flows=FLOWS, cors=["https://shop.example"])
    browser = Browser(server)
    asked = {"access_control_request_method": "POST", "access_control_request_headers": "a"}
    origin = "https://shop.example"
    status, _, headers = await browser.send("OPTIONS", "/add", origin=origin, **asked)
    assert (status, headers["Access-Control-Allow-Origin"]) == (204, origin)
    _, _, headers = await browser.send("POST", "/add", {"x": 1}, origin="https://other.example")
    assert "Access-Control-Allow-Origin" not in headers
    await server.stop()


@flow
def pick(choice: Line | list[int], times: int = 1) -> None: ...


@flow
async def repeat(text: str, times: int) -> AsyncIterator[str]:
    yield text * times


@pytest.mark.parametrize(
    ("path", "body", "pointers"),
    [
        ("/repeat", {"text": "a", "times": "x"}, ["#/times"]),
        ("/repeat", ["a", "x"], ["#/1"]),
        ("/pick", [[1], "x"], ["#/1"]),
        ("/pick", {"choice": {"name": "tea"}}, ["#/choice/quantity", "#/choice"]),
        ("/pick", {"choice": [1, "x"]}, ["#/choice", "#/choice/1"]),
        ("/pick", "x", ["#", "#"]),
    ],
)
async def test_pointers_lead_into_the_body_as_it_was_sent(
    path: str, body: Any, pointers: list[str]
) -> None:
    async with HttpServer(flows=[pick, repeat]) as server:
        _, problem, _ = await Browser(server).send("POST", path, body)
    assert [each["pointer"] for each in problem["errors"]] == pointers


async def test_caches_keep_an_answer_without_an_origin_apart_from_those_for_pages() -> None:
    async with HttpServer(flows=[add], cors=["https://shop.example"]) as server:
        _, _, headers = await Browser(server).send("GET", "/add?x=1")
    assert headers["Vary"] == "Accept, Origin"

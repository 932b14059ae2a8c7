"""Routes: methods, path fields, and how a query, a form and a body fill the parameters."""

from __future__ import annotations

import asyncio
import enum
import logging
import sqlite3
import uuid
from collections.abc import AsyncIterator
from datetime import date
from decimal import Decimal
from typing import Any

import pytest
from pydantic import BaseModel, ConfigDict, Field

from holon_actors import ConfigError, current_call, flow, flows, needs, resource
from holon_actors.integrations.http import HttpClient, HttpServer, Route
from holon_actors.trace_context import current_trace
from tests.integrations.http.kit import serving


class Document(BaseModel):
    title: str
    pages: int | None = None


@resource
def database() -> str:
    return "real"


@flow(http="GET /documents/{id}")
def read(id: int, *, fields: list[str] | None = None, db: str = needs(database)) -> list[Any]:  # noqa: A002
    return [id, fields, db]


@flow(http="GET /documents/newest")
def newest() -> str:
    return "newest"


@flow(http="PUT /documents/{number}")
def replace(number: int, document: Document, *, notify: bool = False) -> list[Any]:
    return [number, document.title, notify]


@flow(http=Route("POST /documents", status=201, max_body=100))
def create(document: Document) -> Document:
    return document


@flow(http=Route("DELETE /documents/{number}", status=204))
def delete(number: int) -> None: ...


@flow(http="PATCH /users/{name}")
def rename(name: str, to: str, price: Decimal = Decimal(0)) -> list[str]:
    return [name, to, str(price)]


@flow(http="GET /files/{rest:path}")
def file(rest):
    return rest


@flow(http=False)
def private() -> str:
    return "secret"


FLOWS = [read, newest, replace, create, delete, rename, file, private]
AS_JSON = {"Content-Type": "application/json"}


@pytest.mark.parametrize(
    ("line", "given", "status", "body"),
    [
        ("GET /documents/7", {}, 200, [7, None, "real"]),
        ("GET /documents/7?fields=a&fields=b", {}, 200, [7, ["a", "b"], "real"]),
        ("HEAD /documents/7", {}, 200, b""),
        ("GET /documents/newest", {}, 200, "newest"),
        ("PUT /documents/7?notify=true", {"json": {"title": "t"}}, 200, [7, "t", True]),
        ("PUT /documents/7", {"data": {"title": "t", "pages": ""}}, 200, [7, "t", False]),
        ("POST /documents", {"json": {"title": "t"}}, 201, {"title": "t", "pages": None}),
        (
            "POST /documents",
            {"data": {"title": "1", "pages": "2"}},
            201,
            {"title": "1", "pages": 2},
        ),
        ("DELETE /documents/7", {}, 204, b""),
        ("PATCH /users/a?to=b", {}, 200, ["a", "b", "0"]),
        (
            "PATCH /users/a?to=b",
            {"data": '{"price": 0.10}', "headers": AS_JSON},
            200,
            ["a", "b", "0.10"],
        ),
        ("PATCH /users/a%20b", {"json": {"to": "c"}}, 200, ["a b", "c", "0"]),
        ("PATCH /users/a%2E%2E?to=%252F", {}, 200, ["a..", "%2F", "0"]),
        ("PATCH /users/%E6%9D%B1%E4%BA%AC+1?to=x", {}, 200, ["東京+1", "x", "0"]),
        ("GET /files/007/b.txt", {}, 200, "007/b.txt"),
        ("GET /files/7", {}, 200, "7"),
    ],
)
async def test_a_request_fills_the_parameters_of_its_route(line, given, status, body) -> None:
    async with serving(FLOWS) as send:
        assert (await send(line, **given))[:2] == (status, body)


@pytest.mark.parametrize(
    ("line", "given", "status", "text"),
    [
        ("GET /documents/seven", {}, 422, "'id'"),
        ("GET /documents/7?colour=red", {}, 400, "'colour'"),
        ("GET /documents/7?db=fake", {}, 400, "'db'"),
        ("GET /documents/7?id=8", {}, 400, "'id' is both in the path and in the query"),
        ("GET /documents/%FF", {}, 400, "UTF-8"),
        ("GET /documents/", {}, 404, "documents/{id}"),
        ("POST /documents/7", {}, 405, "GET"),
        ("PUT /documents/7", {}, 422, "'document': missing"),
        ("POST /documents", {}, 422, "'document': missing"),
        ("POST /documents", {"json": {"title": "t" * 100}}, 413, "100 bytes"),
        ("PATCH /users/a?to=b", {"json": {"to": "c"}}, 400, "'to' is both in the query"),
        ("PATCH /users/a", {"json": {"to": "c", "admin": True}}, 400, "'admin'"),
        ("POST /private", {}, 404, "no flow"),
        ("POST /read", {}, 404, "no flow"),
    ],
)
async def test_a_request_that_does_not_fit_its_route_is_told_why(line, given, status, text) -> None:
    async with serving(FLOWS) as send:
        reply = await send(line, **given)
    assert (reply.status, text in reply.body["detail"]) == (status, True), reply.body


async def test_errors_point_into_the_body_that_a_model_takes_whole() -> None:
    async with serving(FLOWS) as send:
        reply = await send("PUT /documents/x", json={"pages": "many"})
    assert [each["pointer"] for each in reply.body["errors"]] == ["#/number", "#/title", "#/pages"]


def test_a_field_without_a_parameter_and_colliding_routes_are_errors_at_the_start() -> None:
    with pytest.raises(ConfigError, match="no parameter 'key'"):
        HttpServer(flows={"GET /a/{key}": read})
    with pytest.raises(ConfigError, match="no parameter 'db'"):
        HttpServer(flows={"GET /a/{id}/{db}": read})
    with pytest.raises(ConfigError, match="collide"):
        HttpServer(flows={"PUT /a/{id}": read, "PUT /a/{number}": replace})
    with pytest.raises(ConfigError, match="collide"):
        HttpServer(flows=[flow(len, name="size"), flow(abs, http="POST /size")])


@pytest.mark.parametrize(
    "text", ["FETCH /a", "GET a", "GET /a?b", "GET /{a}{b}", "GET /{a}/{a}", 7]
)
def test_an_invalid_route_is_an_error_where_it_is_written(text) -> None:
    with pytest.raises(ConfigError):
        flow(len, http=text)


async def test_a_composition_has_the_parameters_of_its_first_function_but_not_its_route() -> None:
    def lengths(texts: list[str]) -> list[int]:
        return [len(text) for text in texts]

    served = {
        "GET /piped/{id}": read | len,
        "GET /batched": flow(lengths).batch(4, 0.001),
        "GET /both/{id}": flows.parallel(a=flows.identity, b=read),
        "GET /checked/{id}": flows.validate(read, "no") | str,
        "plain": read | len,
    }
    async with serving(served) as send:
        assert (await send("GET /piped/7?fields=a")).body == 3
        assert (await send("GET /batched?texts=tea")).body == 3
        assert (await send("GET /both/7")).body == {"a": 7, "b": [7, None, "real"]}
        assert (await send("GET /checked/7?fields=a")).status == 400
        assert (await send("POST /plain", json=7)).body == 3
        assert (await send("GET /documents/7")).status == 404


async def test_without_a_route_a_known_query_field_is_used_or_rejected_and_never_dropped() -> None:
    def purge(days: int = 0, dry_run: bool = False) -> list[Any]:
        return [days, dry_run]

    def search(text: str, *, admin: bool = False) -> bool:
        return admin

    def listed(*, limit: int = 10) -> int:
        return limit

    async with serving([purge, flow(search, pure=True), listed]) as send:
        assert (await send("POST /purge?dry_run=true&cache=1")).body == [0, True]
        assert (await send("POST /purge?dry_run=true", json=[30])).body == [30, True]
        assert (await send("POST /purge?days=1", json={"days": 2})).status == 400
        assert (await send("POST /search?text=tea")).body is False
        for line in ("GET /search?text=a&admin=true", "POST /search?admin=true"):
            assert (await send(line, json="a")).status == 400
        assert (await send("POST /listed", json={"limit": 3})).status == 400
        assert (await send("POST /listed", json={"other": 3})).body == 10


async def test_a_flow_with_one_version_is_also_at_that_version() -> None:
    async with serving([flow(len, version="2")]) as send:
        assert [(await send(f"POST {at}", json="ab")).body for at in ("/len", "/len@2")] == [2, 2]


async def test_a_field_as_a_default_gives_its_default_and_its_bounds() -> None:
    @flow
    def search(text: str = Field(min_length=1), limit: int = Field(10, le=100)) -> int:
        return limit

    assert (search("tea"), search("tea", 3), search.apply({"text": "tea"})) == (10, 3, 10)
    async with serving([search]) as send:
        assert (await send("POST /search", json={"text": "tea"})).body == 10
        reply = await send("POST /search", json={"limit": 101})
        assert [each["pointer"] for each in reply.body["errors"]] == ["#/text", "#/limit"]


class State(enum.Enum):
    OPEN = "open"


class Strict(BaseModel):
    model_config = ConfigDict(strict=True)
    day: date
    id: uuid.UUID
    state: State
    price: Decimal
    count: int


async def test_a_strict_model_takes_its_own_json_and_stays_strict() -> None:
    def same(order: Strict) -> Strict:
        return order

    sent = {"day": "2024-03-01", "id": str(uuid.UUID(int=1)), "state": "open", "count": 5}
    async with serving([same]) as send:
        assert (await send("POST /same", json=sent | {"price": 1.5})).body == sent | {
            "price": "1.5"
        }
        reply = await send("POST /same", json=sent | {"price": 1, "count": "5"})
        assert [each["pointer"] for each in reply.body["errors"]] == ["#/count"]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
async def test_json_with_a_byte_order_mark_is_read(encoding) -> None:
    async with serving([len]) as send:
        assert (
            await send("POST /len", data='"\\u00e9"'.encode(encoding), headers=AS_JSON)
        ).body == 1


@pytest.mark.parametrize("number", ["1e400", "-1E+400", "9" * 400 + ".0"])
async def test_a_number_beyond_a_float_is_rejected_and_does_not_become_infinity(number) -> None:
    def half(amount: float) -> float:
        return amount / 2

    def beside_a_decimal(amount: float, price: Decimal = Decimal(0)) -> float:
        return amount

    async with serving([half, beside_a_decimal]) as send:
        for name in ("half", "beside_a_decimal"):
            assert (await send(f"POST /{name}", data=number, headers=AS_JSON)).status == 400
            assert (await send(f"POST /{name}?amount={number.replace('+', '%2B')}")).status == 400


async def test_the_timeout_of_a_route_or_a_server_limits_what_a_caller_asks_for() -> None:
    async def wait() -> None:
        await asyncio.Event().wait()

    async def ticks() -> AsyncIterator[int]:
        await wait()
        yield 1

    patient = {"Request-Timeout": "5min"}
    async with serving({Route("GET /wait", timeout="1ms"): wait}) as send:
        assert (await send("GET /wait", headers=patient)).status == 504
    async with serving([wait, ticks], timeout="1ms") as send:
        assert (await send("POST /wait", headers=patient)).status == 504
        assert (await send("POST /ticks")).status == 504


async def test_the_client_calls_routes_with_their_methods() -> None:
    async with HttpServer(flows=FLOWS) as server, HttpClient(server.address) as client:
        assert await client.call("GET /documents/7", {"fields": ["a"]}) == [7, ["a"], "real"]
        assert await client.call("PUT /documents/7", Document(title="t")) == [7, "t", False]
        assert await client.call("DELETE /documents/7") is None


def peer() -> str | None:
    return current_call().peer


@pytest.mark.parametrize(
    ("trusted", "headers", "expected"),
    [
        ((), {"X-Forwarded-For": "192.0.2.1"}, "127.0.0.1"),
        (["10.0.0.0/8"], {"X-Forwarded-For": "192.0.2.1"}, "127.0.0.1"),
        (
            ["127.0.0.1", "10.0.0.0/8"],
            {"X-Forwarded-For": "1.1.1.1, 192.0.2.1, 10.0.0.2"},
            "192.0.2.1",
        ),
        (["*"], {"X-Forwarded-For": "1.1.1.1, 192.0.2.1:80"}, "192.0.2.1"),
        (["127.0.0.1"], {"Forwarded": 'proto=https;for="[2001:db8::1]:80"'}, "2001:db8::1"),
        (["127.0.0.1"], {"X-Forwarded-For": "<script>"}, "127.0.0.1"),
    ],
)
async def test_only_a_trusted_proxy_can_name_the_client(trusted, headers, expected) -> None:
    async with serving([peer], trusted_proxies=trusted) as send:
        assert (await send("POST /peer", headers=headers)).body == expected


async def test_a_server_below_a_root_path_works_whether_or_not_the_proxy_removes_it() -> None:
    async with serving(FLOWS, root_path="/api/v1") as send:
        for prefix in ("", "/api/v1"):
            assert (await send(f"PATCH {prefix}/users/a%252Fb?to=c")).body[0] == "a%2Fb"
            assert (await send(f"GET {prefix}/openapi.json")).body["servers"] == [
                {"url": "/api/v1"}
            ]
    async with serving(FLOWS, trusted_proxies=["127.0.0.1"]) as send:
        for said, servers in (("/shop", [{"url": "/shop"}]), ("//127.0.0.1:1", None)):
            reply = await send("GET /openapi.json", headers={"X-Forwarded-Prefix": said})
            assert reply.body.get("servers") == servers


async def test_responses_and_the_access_log_carry_the_id_of_the_trace(caplog) -> None:
    def trace() -> str:
        return current_trace.get().trace_id

    caplog.set_level(logging.INFO, "holon_actors.access")
    async with serving([trace], access_log=True) as send:
        reply = await send("POST /trace")
        assert reply.headers["X-Trace-Id"] == reply.body
        assert reply.body in caplog.text
        parent = {"traceparent": f"00-{'a' * 32}-{'b' * 16}-01"}
        assert (await send("POST /none", headers=parent)).headers["X-Trace-Id"] == "a" * 32


def test_a_parameter_that_no_request_can_fill_is_reported_at_the_start(caplog) -> None:
    def count(db: sqlite3.Connection) -> int:
        return 0

    with pytest.raises(ConfigError, match="'db'"):
        HttpServer(flows={"POST /count": count})
    HttpServer(flows=[count])
    assert "no request can fill the parameter 'db'" in caplog.text


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/branches/v1..v2", "v1..v2"),
        ("/branches/a%2Fb", None),
        ("/branches/..%2fsettings.env", None),
        ("/branches/%2E%2E", None),
        ("/branches/..%5Csettings.env", None),
        ("/branches/main%2Fprotection", None),
        ("/branches/main/protection", "protection"),
        ("/files/a/b%2Fc", "a/b/c"),
        ("/files/a/../b", None),
        ("/files/a%2F..%2Fb", None),
        ("/refunds/a%2Fb/approval", "a/b"),
        ("/refunds/a/b/approval", None),
        ("/refunds/..%2Fb/approval", None),
    ],
)
async def test_only_a_path_field_that_says_so_takes_a_slash_and_none_leads_up(path, expected):
    def echo(name: str) -> str:
        return name

    routes = {
        "GET /branches/{name}": echo,
        "GET /branches/main/protection": lambda: "protection",
        "GET /files/{name:path}": echo,
        "GET /refunds/{name:path}/approval": echo,
    }
    async with serving(routes) as send:
        reply = await send(f"GET {path}")
    assert (reply.status, reply.body if expected else None) == (200 if expected else 404, expected)

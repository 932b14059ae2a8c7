"""What callers send and get: JSON, msgpack, queries and forms, with values that JSON lacks."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from typing import Any

import msgpack
import pytest

from holon_actors import flow
from holon_actors.integrations.http import HttpServer
from tests.integrations.http.test_app import Browser

MSGPACK = "application/msgpack"


@dataclass
class Sale:
    at: datetime
    price: Decimal
    receipt: bytes


@flow
def sell(at: datetime, price: Decimal) -> Sale:
    return Sale(at, price, b"\x00\xff")


@flow(pure=True)
def echo(value: Any) -> Any:
    return value


@flow(pure=True)
def search(name: str | None = None, ids: list[int] | None = None, most: int = 5) -> list[Any]:
    return [name, ids, most]


class Size(Enum):
    SMALL = "38"


@flow(pure=True)
def shoes(one: Size | None = None, several: list[Size] | None = None) -> list[Any]:
    return [one, several]


@flow(pure=True)
def in_hex(data: bytes, gap: str = " ") -> str:
    return data.hex(gap)


@flow(pure=True)
def latest(most: int = 10) -> int:
    return most


@flow
def file_name(_: None) -> str:
    return "a\udcff"


@flow
async def lines(_: None) -> AsyncIterator[Any]:
    yield "one\u2028line"
    yield object()


@pytest.fixture
async def browser() -> AsyncIterator[Browser]:
    server = HttpServer(flows=[sell, echo, search, shoes, in_hex, latest, file_name, lines])
    yield Browser(server)
    await server.stop()


async def test_results_of_any_type_are_kept_for_calls_with_a_key(browser: Browser) -> None:
    body = b'{"at": "2026-01-02T03:04:05", "price": 1.10}'
    expected = {"at": "2026-01-02T03:04:05", "price": "1.10", "receipt": "AP8="}
    for _ in range(2):
        found = await browser.send("POST", "/sell", body, idempotency_key='"k"')
        assert found[:2] == (200, expected)


async def test_msgpack_carries_dates_and_bytes(browser: Browser) -> None:
    at = datetime(2026, 1, 2, tzinfo=UTC)
    body = msgpack.packb({"at": at, "price": "1.1"}, datetime=True)
    for key in ({}, {"idempotency_key": "k"}, {"idempotency_key": "k"}):
        _, answer, _ = await browser.send("POST", "/sell", body, content_type=MSGPACK, **key)
        expected = {"at": at.isoformat(), "price": "1.1", "receipt": b"\x00\xff"}
        assert msgpack.unpackb(answer) == expected


async def test_half_a_surrogate_pair_is_refused_and_may_be_returned(browser: Browser) -> None:
    status, problem, _ = await browser.send("POST", "/echo", b'["\\ud800"]', idempotency_key="k")
    assert (status, "surrogate" in problem["detail"]) == (400, True)
    assert (await browser.send("POST", "/echo", b'"\\ud83d\\ude00"'))[1] == "\U0001f600"
    assert (await browser.send("POST", "/file_name"))[1] == "a\udcff"


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("name=123&ids=1&ids=2", ["123", [1, 2], 5]),
        ("ids=1", [None, [1], 5]),
        ("ids=[1,2]&most=7", [None, [1, 2], 7]),
        ("name=a%20b%C3%BC", ["a bü", None, 5]),
    ],
)
async def test_a_query_is_read_by_the_types_of_the_flow(
    browser: Browser, query: str, expected: list[Any]
) -> None:
    assert (await browser.send("GET", f"/search?{query}"))[:2] == (200, expected)


async def test_digits_in_a_query_are_text_for_an_enum_of_texts(browser: Browser) -> None:
    assert (await browser.send("GET", "/shoes?one=38&several=38"))[:2] == (200, ["38", ["38"]])


async def test_bytes_in_a_query_or_a_field_of_a_form_arrive_as_they_are(browser: Browser) -> None:
    assert (await browser.send("GET", "/in_hex?data=%ff%00"))[1] == "ff 00"
    body = b'--b\r\nContent-Disposition: form-data; name="data"\r\n\r\n\xff\x00\r\n--b--'
    kind = "multipart/form-data; boundary=b"
    assert (await browser.send("POST", "/in_hex", body, content_type=kind))[1] == "ff 00"
    assert (await browser.send("GET", "/in_hex?data=a&%ff=1"))[0] == 400


async def test_an_only_parameter_takes_the_field_of_its_name(browser: Browser) -> None:
    assert (await browser.send("GET", "/echo?_=1&value=2"))[:2] == (200, 2)
    assert (await browser.send("GET", "/echo?other=2"))[:2] == (200, 2)
    assert (await browser.send("GET", "/echo?_=1&other=2"))[0] == 400
    part = '--b\r\nContent-Disposition: form-data; name="{}"\r\n\r\n{}\r\n'
    body = (part.format("note", 1) + part.format("value", 2) + "--b--").encode()
    kind = "multipart/form-data; boundary=b"
    assert (await browser.send("POST", "/echo", body, content_type=kind))[:2] == (200, 2)


async def test_parameters_keep_their_defaults_if_a_request_has_no_input(browser: Browser) -> None:
    for method in ("GET", "POST"):
        assert (await browser.send(method, "/latest", b""))[:2] == (200, 10)
        assert (await browser.send(method, "/search", b""))[:2] == (200, [None, None, 5])
    assert (await browser.send("POST", "/latest", b"null"))[0] == 422
    operations = (await browser.send("GET", "/openapi.json"))[1]["paths"]["/latest"]
    assert not operations["get"]["parameters"][0]["required"]
    assert not operations["post"]["requestBody"]["required"]


async def test_a_query_with_too_many_fields_is_refused(browser: Browser) -> None:
    assert (await browser.send("GET", "/search?" + "a&" * 2_000))[0] == 400


async def test_a_form_is_read_by_the_types_of_the_flow(browser: Browser) -> None:
    part = 'Content-Disposition: form-data; name="{}"\r\n\r\n{}\r\n'
    parts = [part.format(*each) for each in (("name", "123"), ("ids", "1"), ("ids", "2"))]
    body = "".join(f"--b\r\n{each}" for each in parts).encode() + b"--b--\r\n"
    kind = 'multipart/form-data; boundary="b"'
    assert (await browser.send("POST", "/search", body, content_type=kind))[1] == ["123", [1, 2], 5]


async def test_a_file_that_is_a_message_itself_arrives_whole(browser: Browser) -> None:
    mail = b"Subject: hi\r\n\r\n\r\nText\r\n"
    head = b'Content-Disposition: form-data; name="value"; filename="a.eml"'
    body = b"--b\r\nContent-Type: message/rfc822\r\n" + head + b"\r\n\r\n" + mail + b"\r\n--b--"
    sent = {"content_type": "multipart/form-data; boundary=b", "accept": MSGPACK}
    assert msgpack.unpackb((await browser.send("POST", "/echo", body, **sent))[1]) == mail


@pytest.mark.parametrize("body", [b"", b"--b", b"--b\r\n\r\nx\r\n--b--", b"--b\r\n" * 5_000])
async def test_forms_that_are_malformed_are_refused(browser: Browser, body: bytes) -> None:
    kind = "multipart/form-data; boundary=b"
    assert (await browser.send("POST", "/echo", body, content_type=kind))[0] == 400


async def test_an_item_without_a_json_form_ends_a_stream_with_a_problem(browser: Browser) -> None:
    _, items, _ = await browser.send("POST", "/lines")
    assert items[0] == b'"one\\u2028line"\n'  # a line for every reader
    assert json.loads(items[1])["status"] == 500
    assert len(items) == 2


@pytest.mark.parametrize("known", ["{}", "W/{}", '"other", {}', "*"])
async def test_what_the_caller_has_is_not_sent_again(browser: Browser, known: str) -> None:
    _, _, headers = await browser.send("GET", "/echo?value=5")
    sent = {"if_none_match": known.format(headers["ETag"])}
    assert (await browser.send("GET", "/echo?value=5", **sent))[:2] == (304, b"")
    assert (await browser.send("GET", "/echo?value=6", if_none_match='"other"'))[:2] == (200, 6)
    assert (await browser.send("POST", "/echo", 5, **sent))[:2] == (200, 5)


async def test_a_map_with_bytes_as_keys_gets_the_same_answer_with_a_key(browser: Browser) -> None:
    body = msgpack.packb({b"bytes": 1})
    plain = await browser.send("POST", "/echo", body, content_type=MSGPACK)
    for _ in range(2):
        kept = await browser.send("POST", "/echo", body, content_type=MSGPACK, idempotency_key="k")
        assert kept[:2] == (200, plain[1])


async def test_an_input_that_cannot_be_kept_with_a_key_is_no_error_of_the_server(
    browser: Browser,
) -> None:
    body = b"[" * 600 + b"]" * 600
    status, response, _ = await browser.send("POST", "/echo", body, idempotency_key="k")
    assert (status, str(response)) == (200, body.decode())


async def test_a_number_that_json_lacks_is_null_in_a_kept_answer_too() -> None:
    server = HttpServer(flows={"/overflow": lambda number: [number * 1e308]})
    for _ in range(2):
        found = await Browser(server).send("POST", "/overflow", 10.0, idempotency_key="k")
        assert found[:2] == (200, [None])
    await server.stop()

"""What `Response`, `Cookie` and rejections accept, and how they are copied."""

from __future__ import annotations

import pickle
from dataclasses import dataclass
from http import HTTPStatus
from typing import Annotated, Any

import pytest
from holon_transports import codec
from typing_extensions import TypeAliasType

from holon_actors import (
    ConfigError,
    Conflict,
    NotFound,
    PermissionDenied,
    Rejected,
    Unauthenticated,
    flow,
)
from holon_actors.actors.remote.error_codec import describe, rebuild
from holon_actors.errors import http_settings_of
from holon_actors.integrations.http import Cookie, HttpServer, Response, Route
from holon_actors.typed_values.files import FileResponse
from holon_actors.typed_values.responses import sent_hint
from holon_actors.typed_values.to_json import plain

FULL = Response(
    {"a": b"1"},
    status=201,
    headers={"X-Key": "secret"},
    cookies=[Cookie("id", "secret", max_age=5, domain="example.com", same_site="strict")],
)


def test_a_response_has_its_arguments_as_attributes_and_is_immutable():
    headers, cookies = {"Location": "/a"}, [Cookie("a", "1")]
    made = Response(1, status=HTTPStatus.CREATED, headers=headers, cookies=cookies)
    headers.clear()
    cookies.clear()
    assert (made.value, made.status, made.headers) == (1, 201, {"Location": "/a"})
    assert (made.headers["location"], made.cookies) == ("/a", (Cookie("a", "1"),))
    assert (Response().value, Response().status, Response().headers) == (None, None, {})
    assert Response[int](1) == Response(1) != Response(1, status=200)
    with pytest.raises(AttributeError):
        made.status = 200
    with pytest.raises(TypeError):
        made.headers["Location"] = "/b"
    with pytest.raises(AttributeError):
        made.cookies[0].value = "2"


def test_a_response_is_pickled_and_encoded_whole_and_printed_without_secrets():
    assert pickle.loads(pickle.dumps(FULL)) == codec.loads(codec.dumps(FULL)) == FULL
    assert "secret" not in repr([FULL, FULL.headers, FULL.cookies])
    assert plain(Response([1], status=201)) == [1]


def test_a_redirect_encodes_its_url_once():
    made = Response.redirect("/größe?q=a b&r=%20")
    assert (made.status, made.headers) == (303, {"Location": "/gr%C3%B6%C3%9Fe?q=a%20b&r=%20"})
    with pytest.raises(ValueError, match="control character"):
        Response.redirect("/a\r\nX: 1")
    with pytest.raises(ValueError, match="300 to 399"):
        Response.redirect("/a", 200)


@pytest.mark.parametrize("status", [199, 400, True, "201", 201.0])
def test_a_response_has_no_other_status(status):
    with pytest.raises(ValueError, match="200 to 399"):
        Response(status=status)


@pytest.mark.parametrize("cls", [Rejected, Unauthenticated, PermissionDenied, NotFound, Conflict])
def test_every_rejection_takes_a_status_and_headers_and_keeps_them_on_another_node(cls):
    error = cls("stale", status=499, headers={"ETag": '"2"'})
    for copy in (error, pickle.loads(pickle.dumps(error)), rebuild(describe(error))):
        assert (type(copy), str(copy), copy.status) == (cls, "stale", 499)
        assert copy.headers == {"ETag": '"2"'}
    assert (cls("plain").status, cls("plain").headers) == (None, {})
    for status in (399, 500):
        with pytest.raises(ValueError, match="400 to 499"):
            cls("no", status=status)


def test_the_own_attributes_of_a_subclass_are_no_settings():
    @dataclass
    class Suspended(PermissionDenied):
        status: int
        headers: list[str]

    error = Suspended(402, ["name"])
    assert (error.status, error.headers, http_settings_of(error)) == (402, ["name"], (None, {}))


def test_headers_that_another_node_would_lose_are_refused():
    with pytest.raises(ValueError, match="exceed 8,000"):
        Conflict("long", headers={"X-Long": "a" * 8_000})


@pytest.mark.parametrize("make", [Response, Conflict])
@pytest.mark.parametrize(
    "headers",
    [
        *({name: "1"} for name in ("", "A B", "A:", "Ä", "A\n", 5)),
        *({"A": value} for value in ("a\r\nB: c", "a\n", "\0", "\t", "\x7f", "\x85", "\udc80", 5)),
        *({name: "1"} for name in ("Content-Length", "content-type", "TRANSFER-ENCODING")),
        *({name: "1"} for name in ("Connection", "Set-Cookie", "x-trace-id", "Access-Control-A")),
        {"A": "1", "a": "2"},
        [("A", "1")],
    ],
    ids=ascii,
)
def test_invalid_and_reserved_headers_are_refused(make, headers):
    with pytest.raises(ValueError, match="header"):
        make("value", headers=headers)


@pytest.mark.parametrize(
    "wrong",
    [
        *({"name": each} for each in ("", "a=b", "a;", "a\n")),
        *({"value": f"secret{each}"} for each in (" ", ",", ";", '"', "\\", "\n", "é")),
        {"value": 5},
        *({"max_age": each} for each in (-1, 1.5, True, "1; Secure")),
        *({"path": each} for each in ("/; Domain=a", "/\n", "/é")),
        *({"domain": each} for each in ("", "a;b", "a b", "a\n", "a:80")),
        *({"same_site": each} for each in ("loose", None)),
        {"secure": "no"},
    ],
    ids=ascii,
)
def test_a_cookie_outside_of_rfc_6265_is_refused_without_quoting_its_value(wrong):
    with pytest.raises(ValueError, match="cookie") as raised:
        Cookie(**{"name": "a", "value": "1", **wrong})
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize("value", ["", '"quoted"', "a+b/c==", "%20"])
def test_a_cookie_takes_the_values_of_rfc_6265(value):
    assert Cookie("a", value).value == value


@pytest.mark.parametrize(
    ("declared", "sent"),
    [
        (Response, Any),
        (Response[int] | Response[None], int | None),
        (Annotated[Response[list[int]], "note"], Annotated[list[int], "note"]),
        (TypeAliasType("Created", Response[int]), int),
    ],
)
def test_the_type_that_is_sent_is_that_of_the_value(declared, sent):
    assert sent_hint(declared) == sent


def test_a_route_with_responses_is_a_key_and_checks_them():
    assert {Route("GET /a", responses={303: "Moved"}): 1}[Route("GET /a", responses={303: "Moved"})]
    with pytest.raises(ConfigError, match="responses="):
        Route("GET /a", responses={"303": "Moved"})


def test_a_durable_flow_is_not_declared_to_return_a_response():
    async def bare() -> Response: ...

    async def optional() -> Response[int] | None: ...

    async def number() -> int: ...

    for declared in (bare, optional, flow(number) | bare):
        with pytest.raises(ConfigError, match="cannot return a Response"):
            flow(declared, durable=True)
    with pytest.raises(ConfigError, match="cannot return a Response"):
        HttpServer(flows={"/job": flow(number, durable=True) | bare})


def test_the_copy_of_a_file_response_sends_a_file_that_has_grown_but_no_other(tmp_path):
    (path := tmp_path / "invoice").write_text("Ada")
    sent = pickle.dumps(FileResponse(path))
    with path.open("a") as file:
        file.write("!")
    assert pickle.loads(sent).read() == b"Ada!"
    path.write_text("Bob")  # as a new file with the inode of a deleted one
    with pytest.raises(FileNotFoundError, match="before it could be sent"):
        pickle.loads(sent).read()

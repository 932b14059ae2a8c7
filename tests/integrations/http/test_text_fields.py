"""Values keep their meaning in queries, forms and events, which have only text."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import ExitStack
from typing import Any, Literal

import pytest
from pydantic import BaseModel

from holon_actors import Args, flow
from holon_actors.errors import ResultNotJson
from holon_actors.integrations.http import HttpCallError, HttpClient, HttpServer
from holon_actors.integrations.http.events import server_sent_event
from holon_actors.integrations.http.forms import MultipartForm
from tests.integrations.http.test_app import Browser


@flow(pure=True)
def show(
    pair: tuple[str, int] | None = None,
    readings: list[int | None] | None = None,
    floor: Literal["1", 2] | None = None,
    data: bytes | None = None,
    limit: float | None = None,
    note: str | None = None,
) -> str:
    given = (pair, readings, floor, data, limit, note)
    return " ".join(repr(each) for each in given if each is not None)


class Place(BaseModel):
    code: str
    key: bytes = b""


@flow(pure=True)
def place(at: Place) -> str:
    return f"{at.code} {at.key!r}"


@pytest.fixture
async def browser() -> AsyncIterator[Browser]:
    server = HttpServer(flows=[show])
    yield Browser(server)
    await server.stop()


@pytest.fixture
async def client() -> AsyncIterator[HttpClient]:
    served = {"GET /show": show, "POST /show": show, "/place": place}
    async with HttpServer(flows=served) as server, HttpClient(server.address) as client:
        yield client


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("pair=1&pair=2", ("1", 2)),
        ("pair=%22a%22&pair=2", ('"a"', 2)),
        ("pair=[%22a%22,2]", ("a", 2)),
        ("readings=1&readings=&readings=3", [1, None, 3]),
        ("floor=1", "1"),
        ("floor=2&readings=", 2),
    ],
)
async def test_each_item_of_a_query_is_read_by_its_own_type(
    browser: Browser, query: str, expected: Any
) -> None:
    assert (await browser.send("GET", f"/show?{query}"))[:2] == (200, repr(expected))


@pytest.mark.parametrize(
    ("name", "sent", "expected"),
    [
        (b"note", b"caf\xe9", "café"),
        (b"note", "café".encode(), "café"),
        (b"data", b"\xe9", b"\xe9"),
    ],
)
async def test_text_in_a_form_is_read_in_its_charset(
    browser: Browser, name: bytes, sent: bytes, expected: Any
) -> None:
    head = b'Content-Disposition: form-data; name="%b"\r\n' % name
    body = b"--b\r\n%bContent-Type: text/plain; charset=ISO-8859-1\r\n\r\n%b\r\n--b--" % (
        head,
        sent,
    )
    kind = "multipart/form-data; boundary=b"
    assert (await browser.send("POST", "/show", body, content_type=kind))[1] == repr(expected)


def part(disposition: bytes, content: bytes) -> tuple[bytes, str]:
    body = b"--b\r\nContent-Disposition: form-data; %b\r\n\r\n%b\r\n--b--" % (disposition, content)
    return body, "multipart/form-data; boundary=b"


@pytest.mark.parametrize(
    ("query", "body", "kind"),
    [
        ("?note=J%FCrgen", b"", "application/json"),
        ("", b"note=J%FCrgen", "application/x-www-form-urlencoded"),
        ("", b"note=J\xfcrgen", "application/x-www-form-urlencoded"),
        ("", b"n%F6te=Ada", "application/x-www-form-urlencoded"),
        ("", *part(b'name="note"', b"J\xfcrgen")),
        ("", *part(b'name="n\xf6te"', b"Ada")),
        ("", *part(b'name="data"; filename="J\xfcrgen.txt"', b"Ada")),
    ],
)
async def test_text_that_is_not_utf8_is_a_400(
    browser: Browser, query: str, body: bytes, kind: str
) -> None:
    status, problem, *_ = await browser.send("POST", f"/show{query}", body, content_type=kind)
    assert status == 400
    assert "is not UTF-8" in problem["detail"]


@pytest.mark.parametrize("size", [1, 1_000])
@pytest.mark.parametrize("before", [b"This is a form.\r\n", b"A form.\n", b"\xef\xbb\xbf", b"\n  "])
def test_text_before_and_after_the_parts_of_a_form_is_ignored(before, size):
    body, kind = part(b'name="note"', b"tea")
    body = b"%b%b\r\nThat was it." % (before, body)
    form = MultipartForm(kind, (), ExitStack())
    for at in range(0, len(body), size):
        form.take(body[at : at + size])
    assert form.fields({}) == {"note": "tea"}


@pytest.mark.parametrize(
    ("encoding", "sent"), [(b"base64", b"Y2Fm\r\nw6k="), (b"quoted-printable", b"ca=\r\nf=C3=A9")]
)
@pytest.mark.parametrize("size", [1, 1_000])
def test_a_part_of_a_form_is_decoded_by_its_transfer_encoding(encoding, sent, size):
    head = b'Content-Disposition: form-data; name="note"\r\nContent-Transfer-Encoding: ' + encoding
    body = b"--b\r\n%b\r\n\r\n%b\r\n--b--" % (head, sent)
    form = MultipartForm("multipart/form-data; boundary=b", (), ExitStack())
    for at in range(0, len(body), size):
        form.take(body[at : at + size])
    assert form.fields({}) == {"note": "café"}


def test_an_event_is_one_line_for_every_reader() -> None:
    assert server_sent_event("item", '"a\u2028b"'.encode()) == b'data: "a\\u2028b"\n\n'


@pytest.mark.system
async def test_the_client_sends_bytes_in_a_query_as_they_are(client: HttpClient) -> None:
    for data in (b"tea", b"123", b"", "é".encode()):
        assert await client.call("GET /show", {"data": data}) == repr(data)
    assert await client.call("GET /place", {"code": "123", "key": b"45"}) == "123 b'45'"
    with pytest.raises(HttpCallError, match="must be UTF-8"):
        await client.call("GET /show", {"data": b"\xff"})


@pytest.mark.system
@pytest.mark.parametrize("path", ["GET /show", "POST /show"])
async def test_the_client_does_not_send_none_for_an_infinity(client: HttpClient, path: str) -> None:
    for data in ({"limit": -math.inf}, Args(limit=math.inf)):
        with pytest.raises(ResultNotJson, match="JSON has no number"):
            await client.call(path, data)
    assert await client.call(path, {"limit": math.nan}) == ""

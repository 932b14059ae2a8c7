"""Uploads and downloads."""

from __future__ import annotations

import asyncio
import gzip
import hashlib
import json
import math
import os
import tempfile
import threading
import tracemalloc
from collections.abc import Iterator
from typing import Any

import aiohttp
import httpx
import pytest
from pydantic import BaseModel

from holon_actors import Args, Engine, flow, flows
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import (
    FileResponse,
    HttpCallError,
    HttpClient,
    HttpServer,
    Route,
    UploadFile,
)
from holon_actors.serving import abandoned_calls
from holon_actors.serving import server as flow_server
from tests.integrations.http.kit import serving
from tests.support.waiting import until

FORM = {"Content-Type": "multipart/form-data; boundary=B"}


@flow(http=Route("POST /files/{folder:path}", max_body="50MB"))
def store(folder: str, file: UploadFile, note: str = "") -> list[Any]:
    digest = hashlib.file_digest(file.file, "sha256").hexdigest()
    return [folder, note, file.filename, file.content_type, file.size, digest]


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def form(*parts: tuple[str, bytes]) -> bytes:
    head = "--B\r\nContent-Disposition: form-data; {}\r\n\r\n"
    return (
        b"".join(head.format(how).encode() + data + b"\r\n" for how, data in parts) + b"--B--\r\n"
    )


@pytest.fixture
def spooled(tmp_path, monkeypatch):
    """The files that uploads have on disk."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return lambda: list(tmp_path.glob("holon-upload-*"))


async def test_a_file_comes_from_a_form_or_is_the_whole_body() -> None:
    data = aiohttp.FormData({"note": "n"})
    data.add_field("file", b"\xff\r\n--B", filename="a.bin", content_type="image/png")
    raw = {"Content-Type": "application/json", "Content-Disposition": 'inline; filename="b.json"'}
    async with serving([store]) as send:
        sent = await send("POST /files/x", data=data)
        assert sent.body == ["x", "n", "a.bin", "image/png", 6, digest(b"\xff\r\n--B")]
        sent = await send("POST /files/x?note=n", data=b"{}", headers=raw)
        assert sent.body == ["x", "n", "b.json", "application/json", 2, digest(b"{}")]


@pytest.mark.parametrize(
    ("written", "name"),
    [
        ('filename="../../etc/passwd"', "passwd"),
        ('filename="C:\\Users\\ada\\notes.txt"', "notes.txt"),
        ('filename="say %22hi%22%0D%0A.txt"', 'say "hi".txt'),
        ('filename="say \\"hi\\".txt"', 'say "hi".txt'),
        ('filename="a; name=b.txt"', "a; name=b.txt"),
        ('filename="東京.txt"', "東京.txt"),
        ("filename*=UTF-8''..%2F%C3%A9%0A.txt", "é.txt"),
        ("filename*=\"UTF-8''K%C3%B6ln.txt\"", "Köln.txt"),
        ("filename* = utf8'de'K%C3%B6ln.txt", "Köln.txt"),
        ("filename*=ISO-8859-1''K%F6ln.txt", "Köln.txt"),
        ("filename*=us-ascii''a.txt", "a.txt"),
        ("filename*=\"UTF-8''my file.txt\"", "my file.txt"),
        ('filename=".."', ""),
    ],
)
async def test_the_name_of_an_upload_has_no_directory_and_no_line_break(written, name) -> None:
    async with serving([store]) as send:
        body = form((f'name="file"; {written}', b"x"))
        assert (await send("POST /files/x", data=body, headers=FORM)).body[2] == name


async def test_a_form_with_blank_fields_and_no_chosen_file_leaves_the_defaults() -> None:
    def save(
        title: str, pages: int = 1, year: int | None = 7, scan: UploadFile | None = None
    ) -> Any:
        return [title, pages, year, scan]

    blank = [(f'name="{name}"', b"") for name in ("title", "pages", "year")]
    async with serving([save]) as send:
        body = form(*blank, ('name="scan"; filename=""', b""))
        assert (await send("POST /save", data=body, headers=FORM)).body == ["", 1, None, None]
        assert (await send("POST /save", data={"title": "a b"})).body == ["a b", 1, 7, None]
        assert (await send("POST /save", json={"title": "t"})).body == ["t", 1, 7, None]


async def test_several_files_fill_a_list_and_last_until_a_stream_ends() -> None:
    def contents(files: list[UploadFile]) -> Iterator[str]:
        for file in files:
            yield file.read().decode()

    body = form(*((f'name="files"; filename="{name}"', name.encode()) for name in "abc"))
    async with serving([contents]) as send:
        reply = await send("POST /contents", data=body, headers=FORM)
    assert reply.body.split() == [b'"a"', b'"b"', b'"c"']


@pytest.mark.slow
@pytest.mark.parametrize("as_form", [True, False])
async def test_a_large_upload_takes_little_memory_and_leaves_no_file(spooled, as_form) -> None:
    piece, pieces = os.urandom(100_000), 300
    start, end = form(('name="file"; filename="a"', b"|")).split(b"|") if as_form else (b"", b"")

    async def body():
        for each in (start, *[piece] * pieces, end):
            yield each

    async with serving([store]) as send:
        tracemalloc.start()
        try:
            reply = await send("POST /files/x", data=body(), headers=FORM if as_form else {})
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert reply.body[4:] == [30_000_000, digest(piece * pieces)]
    assert (peak < 8_000_000, spooled()) == (True, [])


async def test_an_upload_past_its_limit_is_rejected_before_it_is_sent() -> None:
    async with HttpServer(flows=[store]) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(b"POST /files/x HTTP/1.1\r\nHost: h\r\nContent-Length: 50000001\r\n\r\n")
        assert (await reader.readline()).startswith(b"HTTP/1.1 413")
        writer.close()


async def test_an_upload_that_is_broken_off_leaves_no_file(spooled) -> None:
    async with HttpServer(flows=[store]) as server:
        _, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(b"POST /files/x HTTP/1.1\r\nHost: h\r\nContent-Length: 9000000\r\n\r\n")
        writer.write(bytes(2_000_000))
        await until(spooled)
        writer.close()
        await until(lambda: not spooled())


@pytest.mark.system
@pytest.mark.matrix
@pytest.mark.parametrize("size", [10, 2_000_000])
async def test_a_flow_in_a_worker_process_reads_an_upload(size) -> None:
    async with serving([flow(store, isolation="process")]) as send:
        reply = await send("POST /files/x", data=_stream(size))
    assert reply.body[4:] == [size, digest(bytes(size))]


async def _stream(size: int):
    yield bytes(size)


async def test_an_idempotency_key_tells_uploads_apart_by_their_content() -> None:
    async with serving([store]) as send:
        key = {"Idempotency-Key": "k"}
        replies = [
            await send("POST /files/x", data=data, headers=key) for data in (b"a", b"a", b"b")
        ]
    assert [reply.status for reply in replies] == [200, 200, 422]
    assert replies[0].body[5] == digest(b"a")


async def test_a_mounted_server_takes_an_upload_and_an_encoded_slash() -> None:
    server = HttpServer(flows=[store])
    transport = httpx.ASGITransport(server.asgi, root_path="/in")
    async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1:1") as http:
        reply = await http.post("/in/files/a%2Fb", files={"file": ("n", bytes(2_000_000))})
    await server.stop()
    assert (reply.json()[0], reply.json()[4]) == ("a/b", 2_000_000)


@pytest.mark.parametrize(
    ("name", "header"),
    [
        ("report.csv", 'attachment; filename="report.csv"'),
        ("../../a.csv", 'attachment; filename="a.csv"'),
        (
            'é"\r\nSet-Cookie: a.csv',
            (
                'attachment; filename="__Set-Cookie: a.csv";'
                " filename*=UTF-8''%C3%A9%22Set-Cookie%3A%20a.csv"
            ),
        ),
    ],
)
async def test_the_name_of_a_download_stays_text_in_its_header(name, header) -> None:
    def report() -> FileResponse:
        return FileResponse(b"a,b\n", filename=name)

    async with serving([report]) as send:
        for key in ({}, {"Idempotency-Key": "k"}, {"Idempotency-Key": "k"}):
            reply = await send("POST /report", headers={"Accept": "text/csv", **key})
            assert (reply.body, reply.headers["Content-Type"]) == (b"a,b\n", "text/csv")
            assert reply.headers["Content-Disposition"] == header


async def test_a_path_is_sent_whole_or_by_range_and_a_missing_one_is_not_named(tmp_path) -> None:
    content = os.urandom(1_000_000)
    (tmp_path / "a.pdf").write_bytes(content)

    @flow(http="GET /{name}")
    def download(name: str) -> FileResponse:
        return FileResponse(tmp_path / name)

    async with serving([download]) as send:
        whole, head = await send("GET /a.pdf"), await send("HEAD /a.pdf")
        assert (whole.body, whole.headers["Content-Type"]) == (content, "application/pdf")
        assert (head.body, head.headers["Content-Length"]) == (b"", "1000000")
        for wanted, part in (
            ("2-4", content[2:5]),
            ("-3", content[-3:]),
            ("999998-", content[-2:]),
        ):
            assert (await send("GET /a.pdf", headers={"Range": f"bytes={wanted}"}))[:2] == (
                206,
                part,
            )
        assert (await send("GET /a.pdf", headers={"Range": "bytes=1000000-"})).status == 416
        changed = {"Range": "bytes=0-1", "If-Range": '"other"'}
        assert (await send("GET /a.pdf", headers=changed)).status == 200
        missing = await send("GET /b.pdf")
        assert (missing.status, str(tmp_path) in str(missing.body)) == (500, False)
        assert (await send("GET /healthz")).body == b"ok\n"
        async with HttpClient(send.server.address) as client:
            assert await client.call("GET /a.pdf") == content


async def test_over_grpc_files_are_bytes() -> None:
    def reverse(file: UploadFile) -> FileResponse:
        return FileResponse(file.read()[::-1])

    async with GrpcServer(flows=[reverse]) as server, GrpcClient(server.address) as client:
        assert await client.call("reverse", b"\xff\x00") == b"\x00\xff"


@pytest.mark.system
@pytest.mark.parametrize("isolation", ["thread", "process"])
async def test_a_temporary_file_is_sent_although_it_is_deleted_before(isolation) -> None:
    @flow(isolation=isolation)
    def report() -> FileResponse:
        with tempfile.NamedTemporaryFile() as file:
            file.write(b"content")
            file.flush()
            return FileResponse(file.name)

    async with serving([report]) as send:
        for key in ({}, {"Idempotency-Key": "k"}):
            assert (await send("POST /report", headers=key)).body == b"content"


async def test_a_compressed_upload_arrives_whole_or_is_rejected_quietly(caplog) -> None:
    content = os.urandom(5_000) + bytes(3_000_000)
    packed, headers = gzip.compress(content), {"Content-Encoding": "gzip"}
    async with serving([store]) as send:
        assert (await send("POST /files/x", data=packed, headers=headers)).body[5] == digest(
            content
        )
        for damaged in (packed[:2_000], b"junk"):
            assert (await send("POST /files/x", data=damaged, headers=headers)).status == 400
    assert not caplog.text


async def test_the_client_sends_the_content_of_a_file_and_not_its_json() -> None:
    @flow(http="POST /hex")
    def as_hex(file: UploadFile) -> str:
        return file.read().hex()

    async with HttpServer(flows=[as_hex, store]) as server, HttpClient(server.address) as client:
        for data in (b"\xff\x00", {"file": b"\xff\x00"}, Args(b"\xff\x00")):
            assert await client.call("/hex", data) == "ff00"
        assert await client.call("/hex", "é") == "c3a9"
        stored = await client.call("/files/{folder}", Args("x", "text"))
        assert stored[4:] == [4, digest(b"text")]
        with pytest.raises(HttpCallError, match="post a form"):
            await client.call("/files/x", {"file": b"text", "note": "n"})


class Letter(BaseModel):
    title: str
    pages: list[UploadFile]


async def test_a_file_in_a_model_keeps_its_name() -> None:
    @flow(http="POST /letters")
    def post(letter: Letter) -> list[str]:
        return [f"{page.filename}:{page.read().decode()}" for page in letter.pages]

    def letter(text: bytes) -> bytes:
        return form(('name="title"', b"t"), ('name="pages"; filename="a.txt"', text))

    keyed = FORM | {"Idempotency-Key": "k"}
    async with serving([post]) as send:
        sent = [
            await send("POST /letters", data=letter(b), headers=keyed) for b in (b"1", b"1", b"2")
        ]
        as_json = await send("POST /letters", json={"title": "t", "pages": ["1"]})
        described = (await send("GET /openapi.json")).body["paths"]["/letters"]["post"]
    assert [sent[0].body, sent[1].body, sent[2].status] == [["a.txt:1"], ["a.txt:1"], 422]
    assert as_json.body == [":1"]
    assert "multipart/form-data" in described["requestBody"]["content"]


async def test_the_document_is_strict_json_and_offers_no_key_for_a_stream() -> None:
    @flow(http="POST /lines")
    def lines(file: UploadFile, *, limit: float = math.inf) -> Iterator[bytes]:
        yield from file.file

    async with serving([lines]) as send:
        text = json.dumps((await send("GET /openapi.json")).body, allow_nan=False)
    assert "Idempotency-Key" not in text


@pytest.mark.parametrize("form_of_flow", ["plain", "stage", "shared", "stream"])
async def test_an_upload_is_closed_when_a_thread_that_outlives_its_call_returns(form_of_flow):
    uploads, sizes, go_on = [], [], threading.Event()

    def measure(file: UploadFile) -> None:
        uploads.append(file)
        go_on.wait(30)
        sizes.append(len(file.read()))

    def items(file: UploadFile) -> Iterator[None]:
        yield measure(file)

    async def pass_on(file: UploadFile) -> UploadFile:
        return file

    stage = flow(measure, isolation="thread")
    served = {
        "plain": stage,
        "stage": flow(pass_on) | stage,
        "shared": flow(pass_on) | flows.debounce(stage, 0.001),
        "stream": flow(items),
    }
    async with (
        Engine() as engine,
        HttpServer(
            flows={"f": served[form_of_flow].with_meta(idempotent=True)}, engine=engine
        ) as server,
    ):
        _, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(b"POST /f HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nabc")
        await until(lambda: uploads)
        writer.close()
        await until(lambda: engine.stats().cancelled)
        go_on.set()
        await until(lambda: uploads[0].file.closed)
    assert sizes == [3]


@pytest.mark.parametrize("is_async", [True, False], ids=["async", "thread"])
async def test_an_upload_stays_open_for_a_call_that_outlives_its_client(is_async, monkeypatch):
    uploads, contents, abandoned, go_on = [], [], [], threading.Event()

    def abandon(running):
        abandoned_calls.abandon(running)
        # This comes after the end of the request, which would close the file.
        asyncio.get_running_loop().call_soon(abandoned.append, running)

    def read_in_thread(file: UploadFile) -> None:
        uploads.append(file)
        go_on.wait(30)
        contents.append(file.read())

    async def read(file: UploadFile) -> None:
        uploads.append(file)
        await until(go_on.is_set)
        contents.append(file.read())

    monkeypatch.setattr(flow_server, "abandon", abandon)
    async with HttpServer(flows={"f": read if is_async else read_in_thread}) as server:
        _, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(b"POST /f HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nabc")
        await until(lambda: uploads)
        writer.close()
        await until(lambda: abandoned)
        was_closed = uploads[0].file.closed
        go_on.set()
        await until(lambda: uploads[0].file.closed)
    assert not was_closed
    assert contents == [b"abc"]

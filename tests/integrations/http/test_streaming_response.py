"""A `StreamingResponse` reaches its client as exact bytes, or fails where the client can see it."""

import asyncio
import io
import itertools
import threading
from contextlib import AsyncExitStack

import aiohttp
import anyio
import httpx
import pytest
from pydantic import BaseModel

from holon_actors import ConfigError, Engine, ErrorRecovery, Rejected, flow, flows, needs, resource
from holon_actors.flows.signatures.result_type import result_encoder
from holon_actors.integrations.grpc import GrpcCallError, GrpcClient, GrpcServer
from holon_actors.integrations.http import (
    Cookie,
    HttpCallError,
    HttpClient,
    Response,
    Route,
    StreamingResponse,
    UploadFile,
)
from holon_actors.integrations.http.messages import ResponseCutOff
from tests.integrations.http.kit import serving
from tests.support.waiting import until

PIECES = ["茶\n", b"", b"\xff\x00", bytearray(b"\r\n")]
BODY = "茶\n".encode() + b"\xff\x00\r\n"
CAUSE = "a StreamingResponse can be sent only once"


def make_export(make_content, route="GET /export", **options):
    @flow(http=route)
    def export() -> StreamingResponse:
        return StreamingResponse(make_content(), **options)

    return export


def generate(pieces):
    for piece in pieces:
        if isinstance(piece, Exception):
            raise piece
        yield piece


async def generate_async(pieces):
    for piece in generate(pieces):
        yield piece


class AsyncPieces:
    def __init__(self, generator):
        self.generator = generator

    def __aiter__(self):
        return self.generator


async def greet_and_wait():
    yield "hello"
    await asyncio.Event().wait()


in_both_kinds = pytest.mark.parametrize("generator", [generate, generate_async])
CONTENTS = {
    "list": lambda: PIECES,
    "iterator": lambda: iter(PIECES),
    "generator": lambda: generate(PIECES),
    "async generator": lambda: generate_async(PIECES),
    "async iterable": lambda: AsyncPieces(generate_async(PIECES)),
    "file": lambda: io.BytesIO(BODY),
}


@pytest.mark.parametrize("kind", CONTENTS)
async def test_the_pieces_arrive_unchanged_whatever_the_client_accepts(kind, in_each_shell):
    async with in_each_shell([make_export(CONTENTS[kind])]) as http:
        for accept in ("application/json", "text/event-stream", "audio/wav"):
            response = await http.get("/export", headers={"Accept": accept, "Range": "bytes=0-1"})
            assert (response.status_code, response.content) == (200, BODY)
    assert response.headers["x-accel-buffering"] == "no"
    assert {"content-length", "etag", "content-encoding"}.isdisjoint(response.headers)


@pytest.mark.parametrize("content", ["tea", b"tea", bytearray(1), {"a": 1}, None, generate])
def test_content_that_is_no_iterable_of_pieces_is_refused(content):
    with pytest.raises(ConfigError, match=f"expected an iterable .* got {type(content).__name__}"):
        StreamingResponse(content)


def test_a_bad_type_and_a_header_of_the_server_are_refused():
    with pytest.raises(ConfigError, match="media_type='csv'"):
        StreamingResponse([], media_type="csv")
    for name in ("Connection", "Access-Control-Allow-Origin"):
        with pytest.raises(ValueError, match=name):
            StreamingResponse([], headers={name: "x"})


async def test_a_piece_of_another_type_fails_the_call(caplog):
    async with serving([make_export(lambda: [3])]) as send:
        assert (await send("GET /export")).status == 500
    assert "each piece must be bytes or a string, got int" in caplog.text


@pytest.mark.parametrize(
    ("media_type", "sent"),
    [
        (None, "application/octet-stream"),
        ("text/csv", "text/csv; charset=utf-8"),
        ("text/csv; charset=latin-1", "text/csv; charset=latin-1"),
        ("audio/wav", "audio/wav"),
    ],
)
async def test_even_an_empty_stream_has_its_media_type(media_type, sent):
    async with serving([make_export(list, media_type=media_type)]) as send:
        status, body, headers = await send("GET /export")
    assert (status, body, headers["Content-Type"]) == (200, b"", sent)


async def test_a_response_around_it_adds_a_status_cookies_and_headers():
    @flow
    def export() -> Response[StreamingResponse]:
        stream = StreamingResponse(PIECES, headers={"x-rate": "1", "X-Voice": "low"})
        return Response(stream, status=201, headers={"X-Rate": "2"}, cookies=[Cookie("a", "b")])

    async with serving([export], cors=["*"]) as send:
        status, body, headers = await send("POST /export", headers={"Origin": "http://127.0.0.1"})
        document = (await send("GET /openapi.json")).body
    assert (status, body) == (201, BODY)
    assert (headers.getall("X-Rate"), headers["X-Voice"]) == (["2"], "low")
    assert headers["Set-Cookie"].startswith("a=b")
    assert headers["Access-Control-Expose-Headers"].endswith("X-Voice, X-Rate")
    content = document["paths"]["/export"]["post"]["responses"]["200"]["content"]
    assert list(content) == ["application/octet-stream", "*/*"]


class Completion(BaseModel):
    text: str


class LoggedCompletion(Completion):
    prompt: str


async def test_the_other_member_of_a_union_still_hides_its_undeclared_fields():
    @flow
    def chat() -> Completion | StreamingResponse:
        return LoggedCompletion(text="tea", prompt="private")

    async with serving([chat]) as send:
        assert (await send("POST /chat")).body == {"text": "tea"}


@in_both_kinds
async def test_an_error_before_the_first_piece_has_its_own_status(generator, in_each_shell):
    export = make_export(lambda: generator([Rejected("busy", status=429)]))
    async with in_each_shell([export]) as http:
        response = await http.get("/export")
    assert (response.status_code, response.json()["detail"]) == (429, "busy")


@in_both_kinds
async def test_the_retries_of_an_engine_do_not_turn_an_error_into_an_empty_body(generator):
    export = make_export(lambda: generator([OSError("no disk")]))
    engine = Engine(error_recovery=ErrorRecovery(max_retries=1, delay=0.0))
    async with engine, serving([export], engine=engine) as send:
        assert (await send("GET /export")).status == 500


@in_both_kinds
async def test_a_later_error_breaks_the_connection(generator, in_each_shell, caplog):
    export = make_export(lambda: generator(["first", ConnectionError("no database")]))
    async with in_each_shell([export]) as http:
        with pytest.raises((httpx.RemoteProtocolError, ResponseCutOff)):
            await http.get("/export")
    (record,) = [record for record in caplog.records if record.levelname == "ERROR"]
    assert "no database" in str(record.exc_info[1])


@pytest.mark.system
async def test_the_timeout_of_the_route_breaks_the_connection():
    async with serving([make_export(greet_and_wait, Route("GET /export", timeout=2))]) as send:
        with pytest.raises(aiohttp.ClientPayloadError):
            await send("GET /export")


@pytest.mark.parametrize("method", ["GET", "HEAD"])
@pytest.mark.parametrize("kind", ["sync", "async", "async iterable"])
async def test_a_hang_up_or_a_head_request_closes_the_generator(kind, method):
    closed = threading.Event()

    def repeat():
        try:
            yield from itertools.repeat("tea")
        finally:
            closed.set()

    async def wait():
        try:
            yield "tea"
            await asyncio.Event().wait()
        finally:
            closed.set()

    contents = {"sync": repeat(), "async": wait(), "async iterable": AsyncPieces(wait())}
    async with serving([make_export(lambda: contents[kind])]) as send:
        response = await send.http.request(method, f"{send.server.address}/export")
        assert response.status == 200
        response.close()
        await until(closed.is_set)


async def test_sync_content_is_read_in_a_thread_even_if_its_flow_runs_on_the_loop():
    @flow(isolation="loop")
    async def export() -> StreamingResponse:
        return StreamingResponse(str(threading.get_ident()) for _ in range(1))

    async with serving([export]) as send:
        assert int((await send("POST /export")).body) != threading.get_ident()


@pytest.mark.slow
@pytest.mark.parametrize("wrap", [StreamingResponse, aiter])
async def test_400_open_async_streams_take_no_threads(wrap):
    @flow
    async def export():
        return wrap(greet_and_wait())

    http = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))
    async with serving([export]) as send, http, AsyncExitStack() as responses:
        threads_before = threading.active_count()
        for _ in range(400):
            response = await responses.enter_async_context(
                http.post(f"{send.server.address}/export")
            )
            assert b"hello" in await response.content.readany()
        assert threading.active_count() < threads_before + 5


@pytest.mark.parametrize("wrap", [lambda file: file, anyio.wrap_file], ids=["sync", "async"])
async def test_an_open_file_can_be_sent_again(wrap, tmp_path):
    (tmp_path / "export").write_bytes(BODY)
    with (tmp_path / "export").open("rb") as file:
        async with serving([make_export(lambda: wrap(file))]) as send:
            for _ in range(2):
                file.seek(0)
                assert (await send("GET /export")).body == BODY


@pytest.mark.parametrize("headers", [{}, {"Idempotency-Key": "a"}])
async def test_an_upload_stays_open_for_the_stream(headers):
    @flow(http="POST /echo")
    def echo(upload: UploadFile) -> StreamingResponse:
        return StreamingResponse(upload.file)

    async with serving([echo]) as send:
        assert (await send("POST /echo", data=BODY * 50_000, headers=headers)).body == BODY * 50_000


async def test_a_resource_of_the_call_stays_open_for_the_content_that_holds_it():
    @resource(scope="call")
    def session():
        states = ["open"]
        yield states
        states[0] = "closed"

    @flow
    def export_states(*, states=needs(session)) -> StreamingResponse:
        return StreamingResponse(states)

    async with serving([export_states]) as send:
        for _ in range(2):
            assert (await send("POST /export_states")).body == b"open"


async def test_a_second_response_from_a_cache_is_an_error(caplog):
    async with serving({"GET /export": flows.memoize(make_export(lambda: PIECES))}) as send:
        assert (await send("GET /export")).body == BODY
        assert (await send("GET /export")).status == 500
    assert CAUSE in caplog.text


@pytest.mark.parametrize("media_type", ["text/event-stream", "application/json"])
async def test_holons_client_gets_all_bytes_from_call_and_an_error_from_stream(media_type):
    export = make_export(lambda: ["data: 1\n\n"] * 2, media_type=media_type)
    async with serving([export]) as send, HttpClient(send.server.address) as client:
        assert await client.call("GET /export") == b"data: 1\n\n" * 2
        with pytest.raises(HttpCallError, match="the response is not a stream"):
            await anext(client.stream("GET /export"))


def export_pieces() -> StreamingResponse:
    return StreamingResponse(PIECES)


@pytest.mark.system
async def test_it_fails_from_a_worker_process(caplog):
    async with serving([flow(export_pieces, isolation="process")]) as send:
        assert (await send("POST /export_pieces")).status == 500
    assert CAUSE in caplog.text


@pytest.mark.system
async def test_it_fails_over_grpc(caplog):
    async with GrpcServer(flows=[export_pieces]) as server, GrpcClient(server.address) as client:
        with pytest.raises(GrpcCallError):
            await client.call("export_pieces")
    assert CAUSE in caplog.text


def test_the_encoder_of_consumers_refuses_it():
    with pytest.raises(OSError, match=CAUSE):
        result_encoder(flow(export_pieces)).json(export_pieces())

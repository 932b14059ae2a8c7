"""Rejections, and who the caller is, over HTTP and gRPC alike."""

from __future__ import annotations

import asyncio
import logging
import ssl
import threading
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Annotated, Any

import grpc
import pytest
from pydantic import PlainSerializer

from holon_actors import (
    Conflict,
    Engine,
    NotFound,
    PermissionDenied,
    Rejected,
    Unauthenticated,
    as_caller,
    current_call,
    flow,
    flows,
    needs,
    resource,
)
from holon_actors.integrations.grpc import GrpcCallError, GrpcClient, GrpcServer, server_credentials
from holon_actors.integrations.http import HttpCallError, HttpClient, HttpServer
from holon_actors.serving import Code, Credentials
from tests.integrations.grpc.certificates import make_certificates
from tests.integrations.http.kit import serving
from tests.support.waiting import until

pytestmark = pytest.mark.system
FAILURES = (HttpCallError, GrpcCallError)


@pytest.fixture(params=["http", "grpc"])
def served(request):
    """Start a server. Yields `client(token, **headers)`."""
    is_http = request.param == "http"

    @asynccontextmanager
    async def served(flows: Any, **options: Any):
        clients = []

        def client(token: str | None = None, **headers: str):
            if token is not None:
                headers["authorization"] = f"Bearer {token}"
            address = server.address
            made = (
                HttpClient(address, headers=headers)
                if is_http
                else GrpcClient(address, metadata=headers)
            )
            clients.append(made)
            return made

        async with (HttpServer if is_http else GrpcServer)(flows=flows, **options) as server:
            try:
                yield client
            finally:
                for each in clients:
                    await each.close()

    return served


async def failure(call) -> Any:
    with pytest.raises(FAILURES) as caught:
        await call
    return caught.value


class NoSuchOrder(NotFound):
    pass


@pytest.mark.parametrize(
    ("kind", "statuses"),
    [
        (Rejected, (422, "INVALID_ARGUMENT")),
        (Unauthenticated, (401, "UNAUTHENTICATED")),
        (PermissionDenied, (403, "PERMISSION_DENIED")),
        (NoSuchOrder, (404, "NOT_FOUND")),
        (Conflict, (409, "FAILED_PRECONDITION")),
    ],
)
async def test_a_rejection_has_its_status_and_message_also_on_a_retry(
    served, caplog, kind, statuses
) -> None:
    runs = []

    def order() -> None:
        runs.append(1)
        raise kind("not\ntoday")

    caplog.set_level(logging.INFO, "holon_actors")
    async with served([order]) as client:
        for key in (None, "k", "k"):
            error = await failure(client().call("order", idempotency_key=key))
            assert (error.code, error.status in statuses) == (Code.REJECTED, True)
            assert str(error).endswith("not\ntoday")
    assert len(runs) == 2
    logged = [each for each in caplog.records if "today" in each.getMessage()]
    assert [(each.levelname, each.exc_info) for each in logged] == [("INFO", None)] * 2
    assert "not\ntoday" not in caplog.text


async def test_a_failed_validate_gives_its_reason_and_frees_a_key_only_if_nothing_ran(
    served,
) -> None:
    charges = []

    def charge(cents: int) -> int:
        charges.append(cents)
        return -cents

    check = flows.validate(lambda cents: cents > 0, "must be positive")
    pipes = {"first": check | charge, "later": charge | check, "twice": check | charge | check}
    async with served(pipes) as client:
        for name, cents, code in (
            ("first", -1, Code.INVALID_INPUT),
            ("later", 2, Code.REJECTED),
            ("twice", 3, Code.REJECTED),
        ):
            for _ in range(2):
                error = await failure(client().call(name, cents, idempotency_key=name))
                assert (error.code, "must be positive" in str(error)) == (code, True)
                assert error.status in (422, "INVALID_ARGUMENT")
    assert charges == [2, 3]


@resource
def users() -> dict[str, str]:
    return {"a": "ada", "b": "bob"}


def by_token(credentials: Credentials, users: dict[str, str] = needs(users)) -> str:
    if credentials.token not in users:
        raise Unauthenticated("unknown token")
    return users[credentials.token]


def whoami(_: Any = None) -> list[Any]:
    call = current_call()
    return [call.caller, call.headers.get("X-Tenant"), call.peer, call.key, call.timestamp]


@pytest.mark.matrix
@pytest.mark.parametrize("isolation", ["inline", "thread", "process"])
async def test_a_stage_knows_the_caller_its_headers_and_its_address(served, isolation) -> None:
    piped = flow(flows.identity | flow(whoami, isolation=isolation), name="whoami")
    async with served([piped], authenticate=by_token) as client:
        found = await client("a", **{"x-tenant": "7"}).call("whoami", 1)
        assert found == ["ada", "7", "127.0.0.1", None, None]
        assert (await client("b").call("whoami", 1))[:2] == ["bob", None]
        for token in (None, "c"):
            error = await failure(client(token).call("whoami", 1))
            assert (error.status in (401, "UNAUTHENTICATED"), "unknown token" in str(error)) == (
                True,
                True,
            )


async def test_without_authenticate_nothing_gives_a_call_an_identity(served) -> None:
    with as_caller("operator"):
        async with served([whoami]) as client:
            error = await failure(client("a", caller="ada", baggage="caller=ada").call("whoami"))
    assert error.status in (401, "UNAUTHENTICATED")


async def _hangs(_: Credentials) -> str:
    await asyncio.Event().wait()
    return "ada"


async def _cancels_itself(_: Credentials) -> str:
    raise asyncio.CancelledError


def _raises(_: Credentials) -> str:
    raise KeyError("secret")


@pytest.mark.parametrize(
    "authenticate", [_raises, _hangs, _cancels_itself, lambda _: None, lambda _: "", lambda _: True]
)
async def test_an_authenticate_that_fails_in_any_way_admits_nobody(served, authenticate) -> None:
    runs = []
    limit = "20ms" if authenticate is _hangs else None
    async with served({"run": runs.append}, authenticate=authenticate, timeout=limit) as client:
        caller = client("a")
        once = {"again": False} if isinstance(caller, HttpClient) else {}
        error = await failure(caller.call("run", 1, **once))
    assert ("could not check the credentials" in str(error), "secret" in str(error)) == (
        True,
        False,
    )
    assert runs == []


async def test_the_same_key_of_another_caller_is_another_key(served) -> None:
    async with served([whoami], authenticate=by_token) as client:
        found = [await client(token).call("whoami", idempotency_key="k") for token in "aba"]
    assert [each[0] for each in found] == ["ada", "bob", "ada"]


async def test_only_probes_and_the_viewer_are_open_and_no_flow_at_their_paths() -> None:
    served = {"POST /healthz": whoami, "GET /{_}": whoami}
    for options in ({"tokens": ["a"]}, {"authenticate": by_token}):
        async with serving(served, **options) as send:
            for line in ("GET /healthz", "GET /readyz", "GET /docs", "GET /docs/swagger-ui.css"):
                assert (await send(line)).status == 200
            for line in ("POST /healthz", "GET /x", "GET /openapi.json", "GET /metrics", "PUT /x"):
                reply = await send(line)
                assert (reply.status, reply.headers["WWW-Authenticate"]) == (401, "Bearer")


async def test_authenticate_gets_the_name_in_a_client_certificate(tmp_path) -> None:
    def by_certificate(credentials: Credentials) -> str:
        return dict(part[0] for part in credentials.certificate["subject"])["commonName"]

    make_certificates(tmp_path)
    ca, *pair = (tmp_path / name for name in ("ca.pem", "server.pem", "server.key"))
    own = tmp_path / "client.pem", tmp_path / "client.key"
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca)
    tls.load_cert_chain(*pair)
    tls.verify_mode = ssl.CERT_REQUIRED
    trust = ssl.create_default_context(cafile=ca)
    trust.load_cert_chain(*own)
    tls.verify_flags = trust.verify_flags = ssl.VERIFY_DEFAULT
    channel = grpc.ssl_channel_credentials(
        ca.read_bytes(), own[1].read_bytes(), own[0].read_bytes()
    )
    common = {"flows": [whoami], "authenticate": by_certificate}
    async with (
        HttpServer(tls=tls, **common) as web,
        GrpcServer(credentials=server_credentials(*pair, ca), **common) as rpc,
        HttpClient(web.address, tls=trust) as over_http,
        GrpcClient(rpc.address, credentials=channel) as over_grpc,
    ):
        assert (
            (await over_http.call("whoami"))[0] == (await over_grpc.call("whoami"))[0] == "caller"
        )


async def test_a_call_with_a_key_runs_to_its_end_when_its_caller_leaves(served) -> None:
    began, may_end = [], asyncio.Event()

    async def pay() -> str:
        began.append(1)
        await may_end.wait()
        return "receipt"

    async with served([pay, len]) as client:
        first = client()
        calling = asyncio.ensure_future(first.call("pay", idempotency_key="k"))
        await until(lambda: began)
        calling.cancel()
        await asyncio.gather(calling, return_exceptions=True)
        await first.close()
        second = client()
        for _ in range(20):  # the server has noticed by then
            await second.call("len", "")
        may_end.set()
        await second.call("len", "")
        assert await second.call("pay", idempotency_key="k") == "receipt"
    assert began == [1]


@pytest.mark.parametrize("is_async", [True, False])
async def test_open_streams_have_their_own_limit_and_leave_the_slots_to_calls(
    served, is_async
) -> None:
    async def async_ticks() -> AsyncIterator[int]:
        yield 1
        await asyncio.Event().wait()

    def sync_ticks():
        while True:
            yield "x" * 100_000

    served_flows = {"ticks": async_ticks if is_async else sync_ticks, "len": len}
    async with (
        Engine(max_concurrency=1, queue_size=4) as engine,
        served(served_flows, engine=engine, max_streams=3) as client,
    ):
        caller = client()
        once = {"again": False} if isinstance(caller, HttpClient) else {}
        streams = [client().stream("ticks", **once) for _ in range(4)]
        for stream in streams[:3]:
            await anext(stream)
        assert await caller.call("len", "ab") == 2
        error = await failure(anext(streams[3]))
        assert (error.code, "3 open streams" in str(error)) == (Code.OVERLOADED, True)
        for stream in streams:
            await stream.aclose()
        await until(lambda: not engine.stats().running)


async def test_readers_that_leave_a_fast_stream_are_not_logged_as_errors(served, caplog) -> None:
    async def rows() -> AsyncIterator[int]:
        while True:
            yield 1

    async with served([rows]) as client:
        for _ in range(10):
            async with aclosing(client().stream("rows")) as stream:
                await anext(stream)
    assert [each.getMessage() for each in caplog.records if each.levelno >= logging.ERROR] == []


async def test_several_lines_of_a_header_are_one_list() -> None:
    def baggage() -> str:
        return current_call().headers["baggage"]

    async with serving([baggage]) as send:
        reply = await send("POST /baggage", headers=[("baggage", "a=1"), ("baggage", "b=2")])
    assert reply.body == "a=1, b=2"


@pytest.mark.parametrize("key", [None, "k"])
async def test_a_large_result_is_encoded_off_the_event_loop(served, key) -> None:
    threads = set()

    def note(number: int) -> int:
        threads.add(threading.current_thread())
        return number

    def numbers(count: int) -> None:
        return list(range(count))

    numbers.__annotations__["return"] = list[Annotated[int, PlainSerializer(note)]]
    async with served([numbers]) as client:
        assert await client().call("numbers", 5_000, idempotency_key=key) == list(range(5_000))
    assert threads
    assert threading.current_thread() not in threads

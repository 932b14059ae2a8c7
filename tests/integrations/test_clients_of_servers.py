"""What HTTP and gRPC both do about clients that hang up, or that share idempotency keys."""

from __future__ import annotations

import asyncio
import ssl
import time
from contextlib import asynccontextmanager

import grpc
import pytest

from holon_actors import Actor, ActorSystem, Engine, Rejected, flow, handler
from holon_actors.integrations.grpc import (
    GrpcCallError,
    GrpcClient,
    GrpcServer,
    methods,
    server_credentials,
)
from holon_actors.integrations.http import HttpCallError, HttpClient, HttpServer, Response
from holon_actors.serving import Code, MemoryStore, abandoned_calls
from holon_actors.serving import server as flow_server
from holon_actors.serving.authentication import subject_of
from tests.integrations.grpc.certificates import issue_certificate, make_certificates
from tests.support.waiting import until

pytestmark = pytest.mark.system

CALL_ERRORS = HttpCallError, GrpcCallError


@pytest.fixture(params=[(HttpServer, HttpClient), (GrpcServer, GrpcClient)], ids=["http", "grpc"])
def protocol(request):
    return request.param


@pytest.fixture
def hanging_up(protocol, monkeypatch):
    """Serve a flow, call it, and hang up once `is_due()`. Yields the server when it has noticed."""
    server_class, client_class = protocol
    noticed = []

    def abandon(running):
        abandoned_calls.abandon(running)
        noticed.append(True)

    monkeypatch.setattr(flow_server, "abandon", abandon)
    monkeypatch.setattr(methods, "abandon", abandon)

    @asynccontextmanager
    async def hang_up(served, is_due, **options):
        server = server_class(flows={"work": served}, **options)
        async with server, client_class(server.address) as client:
            calling = asyncio.ensure_future(client.call("work"))
            await until(is_due)
            calling.cancel()
            await until(lambda: noticed)
            yield server

    return hang_up


async def test_a_call_that_has_begun_ends_and_a_drain_waits_for_it(hanging_up, caplog):
    steps = []
    go_on = asyncio.Event()

    async def transfer() -> None:
        steps.append("debit")
        await go_on.wait()
        steps.append("credit")
        raise OSError("no receipt")

    async with hanging_up(transfer, lambda: steps) as server:
        assert server.statistics["work"].in_flight == 1
        asyncio.get_running_loop().call_soon(go_on.set)
        assert await server.drain() == 0
        assert server.statistics["work"].calls == {Code.FAILED: 1}
    assert steps == ["debit", "credit"]
    assert "no receipt" in caplog.text


async def test_a_call_that_has_not_begun_is_dropped(hanging_up):
    runs = []
    go_on = asyncio.Event()

    async def work() -> None:
        runs.append(True)

    async with Engine(max_concurrency=1) as engine:
        busy = engine.submit(flow(go_on.wait))
        await until(lambda: busy.status == "running")
        async with hanging_up(work, lambda: engine.stats().queued, engine=engine):
            go_on.set()
    assert not runs


def client_with(token, client_class, server):
    option = "headers" if client_class is HttpClient else "metadata"
    return client_class(server.address, **{option: {"authorization": f"Bearer {token}"}})


class Queue(Actor):
    def __init__(self, events):
        self.events = events

    @handler(cancellable=True)
    async def take(self) -> None:
        self.events.append("waits")
        try:
            await asyncio.Event().wait()
        finally:
            self.events.append("ended")


@pytest.mark.parametrize("leaves_after", ["begun", "waits"])
async def test_a_call_is_cancelled_while_it_awaits_a_cancellable_ask(hanging_up, leaves_after):
    events = []
    go_on = asyncio.Event()
    if leaves_after == "waits":
        go_on.set()

    async with ActorSystem("app") as system:
        queue = system.spawn(Queue, events)

        async def poll() -> None:
            events.append("begun")
            await go_on.wait()
            await queue.ask(Queue.take(), timeout=600)

        async with hanging_up(poll, lambda: leaves_after in events) as server:
            go_on.set()
            await until(lambda: server.statistics["work"].calls == {Code.CANCELLED: 1})
            await until(lambda: "ended" in events)


@pytest.mark.parametrize("outcome", ["invoice", Response("invoice", status=201), Rejected("no")])
async def test_a_stored_response_goes_only_to_the_token_that_made_the_call(protocol, outcome):
    server_class, client_class = protocol
    runs = []

    def invoice(order: int):
        runs.append(order)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def call_as(token):
        async with client_with(token, client_class, server) as client:
            try:
                return await client.call("invoice", 1001, idempotency_key="order-1001")
            except CALL_ERRORS as error:
                return error.code

    async with server_class(flows=[invoice], tokens=["north", "south"]) as server:
        results = [await call_as(token) for token in ("north", "south", "north")]
    first = Code.REJECTED if isinstance(outcome, Exception) else "invoice"
    assert (results, runs) == ([first, Code.KEY_REUSED, first], [1001])


async def test_a_token_that_the_server_does_not_check_is_no_part_of_a_key(protocol):
    server_class, client_class = protocol
    runs = []
    options = {"flows": {"pay": runs.append}, "idempotency_store": MemoryStore(time.monotonic)}
    # The last server finds a response that was stored without a client.
    for token, guard in ("a", {}), ("b", {}), ("c", {"tokens": ["c"]}):
        async with (
            server_class(**options, **guard) as server,
            client_with(token, client_class, server) as client,
        ):
            await client.call("pay", 7, idempotency_key="k")
    assert runs == [7]


def test_a_certificate_without_a_common_name_is_known_by_its_alternative_names():
    def subject(attribute, alternative):
        return subject_of({"subject": ((attribute,),), "subjectAltName": (("URI", alternative),)})

    named = "commonName", "north"
    unnamed = "organizationName", "SPIRE"
    assert subject(named, "a") == subject(named, "b") != subject(("commonName", "south"), "a")
    assert subject(unnamed, "spiffe://north") != subject(unnamed, "spiffe://south")


async def test_a_stored_response_goes_only_to_the_subject_that_made_the_call(protocol, tmp_path):
    server_class, _ = protocol
    runs = []
    make_certificates(tmp_path)
    authority = tmp_path / "ca.pem"

    def files_of(name):
        return tmp_path / f"{name}.pem", tmp_path / f"{name}.key"

    def context_for(protocol_side, name):
        context = ssl.SSLContext(protocol_side)
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(authority)
        context.load_cert_chain(*files_of(name))
        return context

    async def pay_as(subject):
        issue_certificate(tmp_path, "shop", subject)
        if server_class is GrpcServer:
            certificate, key = (file.read_bytes() for file in files_of("shop"))
            credentials = grpc.ssl_channel_credentials(authority.read_bytes(), key, certificate)
            client = GrpcClient(server.address, credentials=credentials)
        else:
            client = HttpClient(server.address, tls=context_for(ssl.PROTOCOL_TLS_CLIENT, "shop"))
        async with client:
            await client.call("pay", 7, idempotency_key="k")

    if server_class is GrpcServer:
        options = {"credentials": server_credentials(*files_of("server"), authority)}
    else:
        options = {"tls": context_for(ssl.PROTOCOL_TLS_SERVER, "server")}
    async with server_class(flows={"pay": runs.append}, **options) as server:
        await pay_as("/O=north/CN=shop")
        await pay_as("/O=north/CN=shop")  # This certificate is a renewal.
        with pytest.raises(CALL_ERRORS) as raised:
            await pay_as("/O=south/CN=shop")
    assert (raised.value.code, runs) == (Code.KEY_REUSED, [7])

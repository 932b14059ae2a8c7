"""The messages of a consumer, and the requests of a connection, share no context variables."""

from __future__ import annotations

import asyncio
import json

import httpx
import pytest

from holon_actors import flow, needs, resource
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer
from holon_actors.serving import Credentials
from tests.integrations.scripted_broker import Broker, ScriptedConsumer
from tests.support.visits import (
    VISITS,
    Receipt,
    Validated,
    visit,
    visit_validated,
    visit_with_receipt,
    visitors,
)
from tests.support.waiting import until

NAMES = [str(number) for number in range(12)]


async def consumed(function, *, with_keys=False):
    """Return the results that a consumer writes for `NAMES`, in their order."""
    broker = Broker(*(json.dumps(name).encode() for name in NAMES))
    if with_keys:
        for message in broker.new:
            message.headers = {"idempotency-key": message.place}
    async with ScriptedConsumer(broker, function):
        await until(lambda: len(broker.settled) == len(NAMES))
    in_order = sorted(broker.settled, key=lambda each: int(each.message.place))
    return [json.loads(each.result) for each in in_order]


@pytest.fixture
def _large_batches(monkeypatch):
    monkeypatch.setattr("holon_actors.integrations.consuming.batches.QUICK_S", 3600.0)


@pytest.mark.usefixtures("_large_batches")
@pytest.mark.parametrize("function", VISITS)
async def test_a_message_does_not_see_what_the_flow_has_set_for_another(function):
    assert await consumed(function) == NAMES


async def visit_validated_async(name: Validated) -> str:
    return visit(name)


@pytest.mark.parametrize("with_keys", [False, True])
@pytest.mark.parametrize("function", [visit_validated, visit_validated_async])
async def test_a_message_does_not_see_what_a_validator_has_set_for_another(function, with_keys):
    assert await consumed(function, with_keys=with_keys) == [f"validator {each}" for each in NAMES]


@pytest.mark.parametrize("with_keys", [False, True])
async def test_a_message_does_not_see_what_a_serializer_has_set_for_another(with_keys):
    results = await consumed(visit_with_receipt, with_keys=with_keys)
    assert results == [{"seen": name} for name in NAMES]


@pytest.mark.system
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(("server", "client"), [(HttpServer, HttpClient), (GrpcServer, GrpcClient)])
async def test_authenticate_shares_no_variables_with_any_call(server, client, is_async):
    seen = []

    def identify(credentials: Credentials) -> str:
        seen.append(visit("authenticate"))
        return "ada"

    async def identify_async(credentials: Credentials) -> str:
        return identify(credentials)

    served, authenticate = {"visit": visit_with_receipt}, identify_async if is_async else identify
    async with (
        server(flows=served, authenticate=authenticate) as running,
        client(running.address) as calling,
    ):
        for name in "ab":
            assert await calling.call("visit", name) == {"seen": name}
    assert set(seen) == {"authenticate"}


def visit_validated_with_receipt(name: Validated) -> Receipt:
    return visit_with_receipt(name)


def request_of(name: str, padding: int) -> bytes:
    body = json.dumps(name) + " " * padding
    head = "POST /visit HTTP/1.1\r\nHost: here\r\nContent-Type: application/json\r\n"
    return f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode()


@pytest.mark.system
@pytest.mark.parametrize("padding", [0, 300_000])  # a server stops reading within a large body
@pytest.mark.parametrize("is_pipelined", [False, True])
async def test_the_requests_of_one_connection_share_no_variables(is_pipelined, padding):
    async with HttpServer(flows={"visit": visit_validated_with_receipt}) as server:
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        try:
            if is_pipelined:
                writer.writelines(request_of(name, padding) for name in "abc")
            for name in "abc":
                if not is_pipelined:
                    writer.write(request_of(name, padding))
                await reader.readuntil(b"\r\n\r\n")
                assert json.loads(await reader.readuntil(b"}")) == {"seen": f"validator {name}"}
        finally:
            writer.close()
            await writer.wait_closed()


async def test_an_asgi_server_sends_a_response_without_the_variables_of_its_call():
    """Uvicorn starts the next request of a connection from within `send`."""
    server = HttpServer(flows={"visit": visit_validated_with_receipt})
    seen = set()

    async def asgi_server(scope, receive, send):
        async def note_and_send(message):
            seen.add(visitors.get())
            await send(message)

        await server.asgi(scope, receive, note_and_send)

    visit("server")
    transport = httpx.ASGITransport(asgi_server)
    async with httpx.AsyncClient(transport=transport, base_url="http://here") as client:
        response = await client.post("/visit", json="a")
    await server.stop()
    assert response.json() == {"seen": "server validator a"}
    assert seen == {"server"}


async def test_a_mounted_server_does_not_keep_the_variables_of_its_first_request():
    @resource
    def opened() -> str:
        return visit("factory")

    @flow
    async def use(seen: str = needs(opened)) -> list[str]:
        return [seen, visit("flow")]

    visit("program")
    server = HttpServer(flows=[use])

    async def middleware(scope, receive, send):
        visit(scope["query_string"].decode())
        await server.asgi({**scope, "query_string": b""}, receive, send)

    transport = httpx.ASGITransport(middleware)
    async with httpx.AsyncClient(transport=transport, base_url="http://here") as client:
        responses = [await asyncio.create_task(client.post(f"/use?{name}")) for name in "ab"]
    await server.stop()
    assert [response.json() for response in responses] == [
        ["program factory", "program a flow"],
        ["program factory", "program b flow"],
    ]

"""A gRPC server under clients that are slow, wrong, impatient or strangers."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)

from holon_actors import Engine, HolonError, flow
from holon_actors.flows import coerce_input
from holon_actors.integrations.grpc import (
    GrpcCallError,
    GrpcCallTimeout,
    GrpcClient,
    GrpcServer,
    GrpcServerUnreachable,
    server_credentials,
)
from holon_actors.runtime import time_remaining
from holon_actors.serving import Code
from tests.integrations.grpc.certificates import make_certificates
from tests.support.waiting import until

seen: list[Any] = []


@pytest.fixture(autouse=True)
def _nothing_seen() -> None:
    seen.clear()


@flow
def size(data: bytes) -> int:
    return len(data)


@flow
def zeros(count: int) -> bytes:
    return bytes(count)


@flow
async def left() -> float | None:
    return time_remaining(asyncio.get_running_loop().time())


@flow(idempotent=True)
async def sleep() -> None:
    seen.append("began")
    try:
        await asyncio.Event().wait()
    finally:
        seen.append("ended")


@flow
async def count(to: int) -> AsyncIterator[bytes]:
    try:
        for number in range(to):
            seen.append(number)
            yield bytes(100_000)
    finally:
        seen.append("ended")


@flow
def break_off() -> Iterator[int]:
    yield 1
    raise ValueError("secret")


@flow
def mislead() -> Iterator[int]:
    yield 1
    yield 2**63


FLOWS = [size, zeros, left, sleep, count, break_off, mislead]


@pytest.fixture
async def server() -> AsyncIterator[GrpcServer]:
    async with GrpcServer(flows=FLOWS) as server:
        yield server


@pytest.fixture
async def client(server: GrpcServer) -> AsyncIterator[GrpcClient]:
    async with GrpcClient(server.address) as client:
        yield client


@pytest.mark.slow
async def test_requests_have_a_limit_and_results_have_none(client: GrpcClient) -> None:
    assert await client.call("size", bytes(4_000_000)) == 4_000_000
    with pytest.raises(GrpcCallError, match="larger than max") as caught:
        await client.call("size", bytes(5_000_000))
    assert caught.value.code is Code.INVALID_INPUT
    assert len(await client.call("zeros", 9_000_000)) == 9_000_000
    async with GrpcServer(flows=FLOWS, max_body="10MB") as other, GrpcClient(other.address) as more:
        assert await more.call("size", bytes(9_000_000)) == 9_000_000


@pytest.mark.parametrize("data", [b"\xff", b"\x0a\x05a", b"\x0a\x01a\xff\xff", b"\x08\x05"])
async def test_a_malformed_message_is_an_invalid_argument(server: GrpcServer, data: bytes) -> None:
    async with grpc.aio.insecure_channel(server.address) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await channel.unary_unary("/holon.Flows/size")(data)
        assert refused.value.code() is grpc.StatusCode.INVALID_ARGUMENT


async def test_a_call_without_a_deadline_gets_one(server: GrpcServer) -> None:
    async with grpc.aio.insecure_channel(server.address) as channel:
        assert len(await channel.unary_unary("/holon.Flows/left")(b"")) == 9  # a double
    async with GrpcClient(server.address) as client:
        assert 30 < await client.call("left", timeout=500) < 510  # gRPC rounds it up


async def test_a_deadline_and_a_caller_that_leaves_end_the_flow(client: GrpcClient) -> None:
    leaving = asyncio.ensure_future(client.call("sleep"))
    await until(lambda: seen)
    leaving.cancel()
    await until(lambda: seen == ["began", "ended"])
    seen.clear()
    timeout = 0.05
    while not seen:  # on a busy machine the time may be over before the flow begins
        with pytest.raises(GrpcCallTimeout):
            await client.call("sleep", timeout=timeout)
        timeout *= 2
    await until(lambda: seen.count("began") == seen.count("ended"))


async def test_a_slow_reader_holds_up_the_flow_and_ends_it_by_leaving(client: GrpcClient) -> None:
    items = client.stream("count", 10_000)
    assert len(await anext(items)) == 100_000
    while True:  # until the flow stands still
        before = len(seen)
        for _ in range(100):
            await asyncio.sleep(0)
        if len(seen) == before:
            break
    assert len(seen) < 1000
    await items.aclose()
    await until(lambda: seen[-1] == "ended")


@pytest.mark.parametrize(("name", "text"), [("break_off", "failed"), ("mislead", "64 bits")])
async def test_an_error_in_the_middle_of_a_stream_comes_after_its_items(
    client: GrpcClient, name: str, text: str
) -> None:
    items = client.stream(name)
    assert await anext(items) == 1
    with pytest.raises(GrpcCallError, match=text) as caught:
        await anext(items)
    assert caught.value.code is Code.FAILED
    assert "secret" not in str(caught.value)


async def test_the_text_of_an_error_is_in_the_log(
    client: GrpcClient, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(GrpcCallError, match="failed"):
        async for _ in client.stream("break_off"):
            pass
    assert "ValueError: secret" in caplog.text


async def test_a_drain_ends_streams_that_take_too_long(
    server: GrpcServer, client: GrpcClient
) -> None:
    items = client.stream("count", 10_000)
    await anext(items)
    assert await server.drain(0.05) == 1
    with pytest.raises(GrpcCallError) as caught:
        async for _ in items:
            pass
    assert caught.value.code is Code.CANCELLED
    with pytest.raises(GrpcCallError) as refused:
        await client.call("zeros", 1)
    assert refused.value.status == "UNAVAILABLE"


async def test_a_server_that_is_not_there_is_unreachable_and_its_outcome_unknown() -> None:
    with socket.socket() as silent:  # holds a port, and does not listen
        silent.bind(("127.0.0.1", 0))
        async with GrpcClient(f"127.0.0.1:{silent.getsockname()[1]}") as client:
            with pytest.raises(GrpcServerUnreachable) as caught:
                await client.call("zeros", 1, timeout=30)
            assert caught.value.code is Code.OUTCOME_UNKNOWN


async def test_a_port_belongs_to_one_server(server: GrpcServer) -> None:
    engine = Engine()
    second = GrpcServer(flows=FLOWS, port=server.port, engine=engine)
    with pytest.raises(OSError, match=str(server.port)) as caught:
        await second.start()
    assert isinstance(caught.value, HolonError)
    assert engine.state == "new"


async def test_a_long_or_odd_text_in_an_error_still_arrives(server: GrpcServer) -> None:
    @flow
    def open_to_all(**names: int) -> None: ...

    async with GrpcServer(flows=[open_to_all]) as other, GrpcClient(other.address) as client:
        with pytest.raises(GrpcCallError) as caught:
            await client.call("open_to_all", {"ü" * 100_000: "x"})
        assert caught.value.code is Code.INVALID_INPUT


@pytest.mark.parametrize("key", ["", "k" * 256])
async def test_an_idempotency_key_has_a_length(client: GrpcClient, key: str) -> None:
    with pytest.raises(GrpcCallError, match="1 to 255"):
        await client.call("zeros", 1, idempotency_key=key)


async def test_a_key_that_metadata_cannot_hold_is_an_error_of_the_call(client: GrpcClient) -> None:
    with pytest.raises(GrpcCallError, match="ASCII"):
        await client.call("zeros", 1, idempotency_key="müller-1")


async def test_wrong_input_of_a_flow_that_another_one_calls_stays_inside() -> None:
    @flow
    def inner(number: int) -> int:
        return number

    @flow
    def outer() -> Any:
        return coerce_input(inner, "secret")

    async with GrpcServer(flows=[outer]) as server, grpc.aio.insecure_channel(server.address) as to:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await to.unary_unary("/holon.Flows/outer")(b"")
    assert caught.value.code() is grpc.StatusCode.UNKNOWN
    assert b"secret" not in caught.value.trailing_metadata()["grpc-status-details-bin"]


async def test_stock_clients_find_every_service_and_the_health_of_each(server: GrpcServer) -> None:
    def described() -> list[str]:
        with grpc.insecure_channel(server.address) as channel:
            database = ProtoReflectionDescriptorDatabase(channel)
            names = list(database.get_services())
            files = [database.FindFileContainingSymbol(name).name for name in names]
            assert database.FindFileContainingSymbol("holon.Flows.size").name in files
            return names

    names = await asyncio.to_thread(described)
    assert "holon.Flows" in names
    assert "grpc.health.v1.Health" in names
    async with grpc.aio.insecure_channel(server.address) as channel:
        health = health_pb2_grpc.HealthStub(channel)
        for service in ("", "holon.Flows"):
            found = await health.Check(health_pb2.HealthCheckRequest(service=service))
            assert found.status == health_pb2.HealthCheckResponse.SERVING


@pytest.mark.system
async def test_tls_lets_in_who_has_a_certificate(tmp_path: Path) -> None:
    make_certificates(tmp_path)
    paths = [str(tmp_path / name) for name in ("server.pem", "server.key", "ca.pem")]
    authority, key, certificate = (
        (tmp_path / name).read_bytes() for name in ("ca.pem", "client.key", "client.pem")
    )
    stranger = grpc.ssl_channel_credentials(authority)
    known = grpc.ssl_channel_credentials(authority, key, certificate)
    async with (
        GrpcServer(flows=FLOWS, credentials=server_credentials(*paths[:2])) as server,
        GrpcClient(server.address, credentials=stranger) as client,
    ):
        assert await client.call("zeros", 1) == b"\0"
    async with GrpcServer(flows=FLOWS, credentials=server_credentials(*paths)) as server:
        async with GrpcClient(server.address, credentials=known) as client:
            assert await client.call("zeros", 1) == b"\0"
        async with GrpcClient(server.address, credentials=stranger) as client:
            with pytest.raises(GrpcServerUnreachable):
                await client.call("zeros", 1, timeout=30)


async def test_the_keys_of_metadata_may_have_capitals() -> None:
    def one() -> int:
        return 1

    token = "a-token-that-is-long-enough"
    async with (
        GrpcServer(flows=[one], tokens=[token]) as server,
        GrpcClient(server.address, metadata={"Authorization": f"Bearer {token}"}) as client,
    ):
        assert await client.call("one") == 1

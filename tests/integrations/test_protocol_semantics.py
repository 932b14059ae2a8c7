"""Statuses, idempotency keys, deadlines, traces and health checks over HTTP and gRPC."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from typing import Any
from uuid import UUID

import aiohttp
import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from holon_actors import Engine, flow
from holon_actors.integrations.grpc import GrpcCallError, GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpCallError, HttpClient, HttpServer
from holon_actors.serving import Code
from holon_actors.trace_context import TraceContext, current_trace
from tests.support.waiting import until

pytestmark = pytest.mark.system

gates: list[asyncio.Event] = []
seen: list[str] = []


@flow
def add(x: int, y: int = 1) -> int:
    return x + y


@flow(idempotent=False)
async def wait(name: str) -> str:
    seen.append(name)
    try:
        await gates[0].wait()
    except asyncio.CancelledError:
        seen.append(f"{name} cancelled")
        raise
    return name


@flow
def fail(_: None) -> None:
    raise ValueError("secret")


@flow
async def trace(_: None) -> str:
    found = current_trace.get()
    return "" if found is None else found.trace_id


FLOWS = [add, wait, fail, trace]


@pytest.fixture(autouse=True)
def _closed_gate() -> None:
    gates[:] = [asyncio.Event()]  # it belongs to the loop of its test
    seen.clear()


@pytest.fixture
async def web() -> AsyncIterator[aiohttp.ClientSession]:
    engine = Engine(max_concurrency=1, queue_size=1)
    async with (
        engine,
        HttpServer(flows=FLOWS, engine=engine) as server,
        aiohttp.ClientSession(server.address) as session,
    ):
        yield session
        gates[0].set()


async def post(web: aiohttp.ClientSession, path: str, body: Any, **headers: str) -> Any:
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    async with web.post(path, json=body, headers=sent) as response:
        return response.status, await response.json(), response.headers


async def test_a_key_is_answered_by_what_is_known_of_it(web: aiohttp.ClientSession) -> None:
    first = asyncio.ensure_future(post(web, "/wait", "a", idempotency_key="k"))
    await until(lambda: seen)
    status, problem, headers = await post(web, "/wait", "a", idempotency_key="k")
    assert (status, problem["type"]) == (409, "urn:holon:key-in-use")
    assert int(headers["Retry-After"]) >= 1
    gates[0].set()
    assert (await first)[1] == "a"
    assert (await post(web, "/wait", "a", idempotency_key="k"))[:2] == (200, "a")
    assert (await post(web, "/wait", "b", idempotency_key="k"))[0] == 422
    assert seen == ["a"]


async def test_a_full_server_is_a_503_and_says_when_to_return(
    web: aiohttp.ClientSession,
) -> None:
    calls = [asyncio.ensure_future(post(web, "/wait", "a")) for _ in range(2)]
    await until(lambda: seen)
    calls.append(asyncio.ensure_future(post(web, "/add", 1)))
    done, _ = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
    status, problem, headers = done.pop().result()
    assert (status, problem["type"]) == (503, "urn:holon:overloaded")
    assert int(headers["Retry-After"]) >= 1
    gates[0].set()
    await asyncio.wait(calls)


async def test_a_deadline_is_a_504(
    web: aiohttp.ClientSession,
) -> None:
    status, problem, _ = await post(web, "/wait", "late", request_timeout="50ms")
    assert (status, problem["title"]) == (504, "Gateway Timeout")


@pytest.mark.parametrize(
    ("method", "path", "status"), [("GET", "/none", 404), ("DELETE", "/add", 405)]
)
async def test_every_error_is_a_problem(
    web: aiohttp.ClientSession, method: str, path: str, status: int
) -> None:
    async with web.request(method, path) as response:
        assert (response.status, response.content_type) == (status, "application/problem+json")
        problem = await response.json()
        assert {"type", "title", "status", "detail", "instance"} == problem.keys()


async def test_the_instance_of_a_problem_finds_its_cause_in_the_log(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO, "holon_actors.access")
    instances = []
    server = HttpServer(flows=FLOWS, access_log=True)
    async with server, HttpClient(server.address) as client:
        for _ in range(2):
            with pytest.raises(HttpCallError) as caught:
                await client.call("/fail")
            instances.append(str(caught.value.instance))
    assert len({UUID(each) for each in instances}) == 2
    for instance in instances:
        failure, access = (each for each in caplog.records if instance in each.getMessage())
        assert failure.exc_info is not None
        assert str(failure.exc_info[1]) == "secret"
        assert "POST '/fail' 500" in access.getMessage()


async def test_a_failure_is_told_again_as_the_same_problem(
    web: aiohttp.ClientSession,
) -> None:
    first, again, other = [(await post(web, "/fail", None, idempotency_key=k))[1] for k in "aab"]
    assert first == again
    assert first["instance"] != other["instance"]


async def test_the_trace_is_propagated_over_http_and_grpc() -> None:
    above = TraceContext("1" * 32, "2" * 16)
    async with HttpServer(flows=FLOWS) as server, aiohttp.ClientSession(server.address) as web:
        assert (await post(web, "/trace", None, traceparent=above.traceparent))[1] == "1" * 32
    async with GrpcServer(flows=FLOWS) as other, GrpcClient(other.address) as client:
        token = current_trace.set(above)
        try:
            assert await client.call("trace") == "1" * 32
        finally:
            current_trace.reset(token)


async def test_errors_have_their_status_and_no_text_of_the_flow() -> None:
    async with GrpcServer(flows=FLOWS) as server, GrpcClient(server.address) as client:
        with pytest.raises(GrpcCallError) as caught:
            await client.call("fail")
        assert caught.value.code is Code.FAILED
        assert "secret" not in str(caught.value)
        async with grpc.aio.insecure_channel(server.address) as channel:
            call = channel.unary_unary("/holon.Flows/add")
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await call(b"")  # without x
            assert refused.value.code() is grpc.StatusCode.INVALID_ARGUMENT


async def test_health_is_told_by_service_and_changes_with_the_drain() -> None:
    server = GrpcServer(flows=FLOWS)
    async with server, grpc.aio.insecure_channel(server.address) as channel:
        health = health_pb2_grpc.HealthStub(channel)
        watch = health.Watch(health_pb2.HealthCheckRequest(service="holon.Flows"))
        states = aiter(watch)
        assert (await anext(states)).status == health_pb2.HealthCheckResponse.SERVING
        await server.drain()
        assert (await anext(states)).status == health_pb2.HealthCheckResponse.NOT_SERVING
        watch.cancel()

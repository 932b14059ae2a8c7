"""gRPC as a way in to flows: both ends, over real sockets."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from typing import Any

import pytest

from holon_actors import Engine
from holon_actors.integrations.grpc import (
    GrpcCallError,
    GrpcClient,
    GrpcServer,
    GrpcServerUnreachable,
)
from holon_actors.serving import Answer, Call, Code
from holon_actors.trace_context import current_trace
from tests.serving.conformance import FLOWS, Conformance, Serving, began, gates
from tests.support.ports import is_listening
from tests.support.waiting import until


class OverGrpc:
    def __init__(self, server: GrpcServer, client: GrpcClient) -> None:
        self.server = server
        self._client = client

    async def call(self, call: Call) -> Answer:
        token = current_trace.set(call.trace)
        try:
            value = await self._client.call(
                call.flow,
                call.input,
                timeout=call.timeout or 30.0,
                idempotency_key=call.idempotency_key,
            )
        except GrpcCallError as error:
            return Answer(error.code, error=error, retry_after=error.retry_after)
        finally:
            current_trace.reset(token)
        return Answer(Code.OK, value)

    async def drain(self, timeout: float) -> int:
        return await self.server.drain(timeout)


@pytest.fixture
async def serving() -> AsyncIterator[Serving]:
    async with AsyncExitStack() as stack:

        async def start(**options: Any) -> OverGrpc:
            engine = await stack.enter_async_context(Engine(**options))
            server = await stack.enter_async_context(GrpcServer(flows=FLOWS, engine=engine))
            url = f"127.0.0.1:{server.port}"
            return OverGrpc(server, await stack.enter_async_context(GrpcClient(url)))

        yield start


class TestGrpc(Conformance):
    """Over gRPC."""

    async def test_a_server_that_drains_ends_what_it_has_begun_and_takes_nothing_new(
        self, serving: Serving
    ) -> None:
        way = await serving()
        under_way = asyncio.ensure_future(way.call(Call(flow="wait", input="drain")))
        await began("drain")
        draining = asyncio.ensure_future(way.drain(30.0))
        # A drain closes the port. gRPC may cancel a call that arrives at that very moment.
        await until(lambda: not is_listening(way.server.port))
        async with GrpcClient(way.server.address) as late_client:
            with pytest.raises(GrpcCallError) as raised:
                await late_client.call("add", 1, timeout=30)
        # The clients of a process share their connection, which may not have heard of the drain.
        assert raised.type is GrpcServerUnreachable or "CANCELLED" in str(raised.value)
        gates["drain"].set()
        assert await draining == 0
        assert await under_way == Answer(Code.OK, "drain")

    async def test_a_flow_that_cancels_itself_has_failed_and_was_not_ended_by_its_server(
        self, serving: Serving
    ) -> None:
        answer = await (await serving()).call(Call(flow="cancel"))
        assert answer.code is Code.FAILED  # its text stays inside
        await asyncio.sleep(0)

"""HTTP as a way in to flows: both ends, over real sockets."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from typing import Any

import pytest

from holon_actors import Engine
from holon_actors.integrations.http import HttpCallError, HttpClient, HttpServer
from holon_actors.serving import Answer, Call, Code
from holon_actors.trace_context import current_trace
from tests.serving.conformance import FLOWS, Conformance, Serving


class OverHttp:
    def __init__(self, server: HttpServer, client: HttpClient) -> None:
        self.server = server
        self._client = client

    async def call(self, call: Call) -> Answer:
        token = current_trace.set(call.trace)
        try:
            value = await self._client.call(
                f"/{call.flow}",
                call.input,
                timeout=call.timeout or 30.0,
                idempotency_key=call.idempotency_key,
                again=False,
            )
        except HttpCallError as error:
            return Answer(error.code, error=error, retry_after=error.retry_after)
        finally:
            current_trace.reset(token)
        return Answer(Code.OK, value)

    async def drain(self, timeout: float) -> int:
        return await self.server.drain(timeout)


@pytest.fixture
async def serving() -> AsyncIterator[Serving]:
    async with AsyncExitStack() as stack:

        async def start(**options: Any) -> OverHttp:
            engine = await stack.enter_async_context(Engine(**options))
            server = await stack.enter_async_context(HttpServer(flows=FLOWS, engine=engine))
            url = f"http://127.0.0.1:{server.port}"
            return OverHttp(server, await stack.enter_async_context(HttpClient(url)))

        yield start


class TestHttp(Conformance):
    """Over HTTP."""

    async def test_a_flow_that_cancels_itself_has_failed_and_was_not_ended_by_its_server(
        self, serving: Serving
    ) -> None:
        answer = await (await serving()).call(Call(flow="cancel"))
        assert answer.code is Code.FAILED  # its text stays inside
        await asyncio.sleep(0)

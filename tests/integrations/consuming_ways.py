"""A consumer as a way in to flows: what the conformance suite of serving asks of it.

A call is a message on a topic of its flow. Its answer is what the flow writes, or its dead letter.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack

from holon_actors import Engine
from holon_actors.integrations.consuming.consumer import Consumer
from holon_actors.serving import Answer, Call, Code
from tests.serving.conformance import FLOWS, FlowConformance, Serving, began, gates, ran

__all__ = ["ConsumerConformance", "ConsumerWayIn", "Replies"]

MakeConsumer = Callable[..., Consumer]
Publish = Callable[[str, bytes, Mapping[str, str]], Awaitable[None]]
DEAD = {
    "FlowInputError": Code.INVALID_INPUT,
    "KeyReused": Code.KEY_REUSED,
    "OutcomeUnknown": Code.OUTCOME_UNKNOWN,
    "ExecutionTimeout": Code.TIMED_OUT,
}


class Replies:
    """Answers that have come, by the number of their call."""

    def __init__(self) -> None:
        self._waiting: dict[str, asyncio.Future[Answer]] = {}

    def expect(self, number: str) -> asyncio.Future[Answer]:
        """Return what will be the answer."""
        found = self._waiting[number] = asyncio.get_running_loop().create_future()
        return found

    def take(self, number: str, result: bytes | None, error: str | None) -> None:
        """Take in a result or a dead letter."""
        waiting = self._waiting.pop(number, None)
        if waiting is None or waiting.done():
            return
        if error is None:
            waiting.set_result(Answer(Code.OK, json.loads(result or b"null")))
            return
        code = DEAD.get(error.partition(":")[0], Code.FAILED)
        waiting.set_result(Answer(code, error=RuntimeError(error)))


class ConsumerWayIn:
    """Consumers of all flows, with one engine."""

    def __init__(self, make: MakeConsumer, publish: Publish, replies: Replies) -> None:
        self._make = make
        self._publish = publish
        self._replies = replies
        self._stack = AsyncExitStack()
        self._consumers: list[Consumer] = []
        self._numbers = iter(range(1_000_000))

    async def start(self, max_concurrency: int = 10, queue_size: int = 10) -> None:
        """Start a consumer for each flow."""
        engine = Engine(max_concurrency=max_concurrency, queue_size=queue_size)
        await self._stack.enter_async_context(engine)
        for name, flow in FLOWS.items():
            consumer = self._make(name, flow, engine)
            self._consumers.append(await self._stack.enter_async_context(consumer))

    async def call(self, call: Call) -> Answer:
        """Publish a message, and wait for what becomes of it."""
        number = str(next(self._numbers))
        answer = self._replies.expect(number)
        headers = {"call": number}
        if call.timeout is not None:
            headers["request-timeout"] = str(call.timeout)
        if call.idempotency_key is not None:
            headers["idempotency-key"] = call.idempotency_key
        if call.trace is not None:
            headers |= call.trace.headers()
        await self._publish(call.flow, json.dumps(call.input).encode(), headers)
        return await answer

    async def drain(self, timeout: float) -> int:
        """Drain all consumers."""
        return sum(await asyncio.gather(*(each.drain(timeout) for each in self._consumers)))

    async def stop(self) -> None:
        """End all consumers, and their engine."""
        await self._stack.aclose()


class ConsumerConformance(FlowConformance):
    """The suite for consumers. `serving` makes a `ConsumerWayIn`."""

    async def test_a_message_waits_while_the_engine_is_full(self, serving: Serving) -> None:
        way = await serving(max_concurrency=1, queue_size=1)
        first = asyncio.ensure_future(way.call(Call(flow="wait", input="full")))
        await began("full")
        waiting = [asyncio.ensure_future(way.call(Call(flow="add", input=n))) for n in range(5)]
        await asyncio.sleep(0.2)  # some are refused by the engine meanwhile
        assert not any(each.done() for each in waiting)
        gates["full"].set()
        assert await first == Answer(Code.OK, "full")
        assert {(await each).value for each in waiting} == {1, 2, 3, 4, 5}
        assert ran["add"] == 5

    async def test_a_drain_ends_what_has_begun_and_leaves_the_rest_to_others(
        self, serving: Serving
    ) -> None:
        way = await serving()
        under_way = asyncio.ensure_future(way.call(Call(flow="wait", input="drain")))
        await began("drain")
        draining = asyncio.ensure_future(way.drain(30.0))
        await asyncio.sleep(0)
        later = asyncio.ensure_future(way.call(Call(flow="add", input=1)))
        gates["drain"].set()
        assert await draining == 0
        assert await under_way == Answer(Code.OK, "drain")
        assert not ran["add"]
        await way.stop()
        await serving()  # another member of the group
        assert await later == Answer(Code.OK, 2)

    async def test_a_message_is_not_blamed_for_an_invalid_one_with_its_key(
        self, serving: Serving
    ) -> None:
        way = await serving()
        calls = [
            Call(flow="add", input=given, idempotency_key=f"raced-{number}")
            for number in range(10)
            for given in ("invalid", number)
        ]
        answers = await asyncio.gather(*map(way.call, calls))
        assert answers[1::2] == [Answer(Code.OK, number + 1) for number in range(10)]
        assert Code.OK not in {each.code for each in answers[::2]}

    async def test_a_message_whose_key_is_under_way_gets_the_same_result(
        self, serving: Serving
    ) -> None:
        way = await serving()
        call = Call(flow="wait", input="key", idempotency_key="slow")
        calls = [asyncio.ensure_future(way.call(call)) for _ in range(2)]
        await began("key")
        gates["key"].set()
        assert [(await each).value for each in calls] == ["key", "key"]
        assert ran["key"] == 1

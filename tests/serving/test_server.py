"""The steps of a call, without a protocol."""

from __future__ import annotations

import asyncio
import pickle
import random
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Annotated, Any

import pytest
from pydantic import AfterValidator
from pydantic_core import core_schema

from holon_actors import ConfigError, Engine, flow, flows
from holon_actors.flows.fingerprints.fingerprint import fingerprint_of
from holon_actors.serving import (
    Answer,
    Call,
    Catalog,
    Code,
    FlowNotServed,
    FlowServer,
    MemoryStore,
    NameNeeded,
)
from tests.serving.conformance import FLOWS, Conformance, Serving, add, began
from tests.support.waiting import until


@dataclass
class Direct:
    server: FlowServer

    async def call(self, call: Call) -> Answer:
        return await self.server.answer(call)

    async def drain(self, timeout: float) -> int:
        return await self.server.drain(timeout)


@pytest.fixture
async def serving() -> AsyncIterator[Serving]:
    async with AsyncExitStack() as stack:

        async def start(**options: Any) -> Direct:
            engine = await stack.enter_async_context(Engine(**options))
            clock = asyncio.get_running_loop().time
            store = MemoryStore(clock)
            return Direct(
                FlowServer(Catalog(FLOWS), engine, clock=clock, rng=random.Random(1), store=store)
            )

        yield start


class TestFlowServer(Conformance):
    """Without a protocol."""

    async def test_calls_are_counted_by_what_became_of_them(self, serving: Serving) -> None:
        way = await serving()
        assert isinstance(way, Direct)
        for value in (1, 2, "x"):
            await way.call(Call(flow="add", input=value))
        counted = way.server.statistics["add"]
        assert dict(counted.calls) == {Code.OK: 2, Code.INVALID_INPUT: 1}
        assert counted.in_flight == 0
        assert 0 < counted.percentile(50) <= counted.percentile(99)

    async def test_what_does_not_end_in_time_is_cancelled_by_the_drain(
        self, serving: Serving
    ) -> None:
        way = await serving()
        under_way = asyncio.ensure_future(way.call(Call(flow="wait", input="never")))
        await began("never")
        assert await way.drain(0.01) == 1
        assert (await under_way).code is Code.CANCELLED

    @pytest.mark.parametrize("key", [None, "k"])
    async def test_a_call_that_is_still_queued_when_the_drain_gives_up_can_go_elsewhere(
        self, serving: Serving, key: str | None
    ) -> None:
        way = await serving(max_concurrency=1)
        assert isinstance(way, Direct)
        running = asyncio.ensure_future(way.call(Call(flow="wait", input=f"never {key}")))
        await began(f"never {key}")
        queued = asyncio.ensure_future(way.call(Call(flow="add", input=1, idempotency_key=key)))
        await until(lambda: way.server.engine.stats().queued == 1)
        without_task: list[Answer] = []
        way.server.begin(Call(flow="add", input=2), without_task.append)
        assert await way.drain(0) == 3
        assert (await running).code is Code.CANCELLED
        assert [(await queued).code, without_task[0].code] == [Code.DRAINING] * 2


async def test_calls_with_a_higher_priority_begin_first() -> None:
    order, gate = list[str](), asyncio.Event()

    @flow
    async def note(name: str) -> None:
        order.append(name)
        await gate.wait()

    async with Engine(max_concurrency=1) as engine:
        clock = asyncio.get_running_loop().time
        server = FlowServer(Catalog(note), engine, clock=clock, rng=random.Random(1))
        calls = [
            asyncio.ensure_future(server.answer(Call(flow="note", input=each, priority=each)))
            for each in ("normal", "low", "high")
        ]
        await until(lambda: order)
        gate.set()
        await asyncio.gather(*calls)
    assert order == ["high", "normal", "low"]


def test_flows_go_by_their_own_names() -> None:
    catalog = Catalog([add, flow(len, name="length")])
    assert catalog.names == ["add", "length"]
    assert [entry.described()["name"] for entry in catalog] == ["add", "length"]


@pytest.mark.parametrize(
    "unnamed", [add | add, flows.map(add), lambda x: x], ids=["pipe", "map", "lambda"]
)
def test_a_flow_without_a_name_of_its_own_is_refused(unnamed: Any) -> None:
    with pytest.raises(NameNeeded, match=r'use flows=\{"name": ...\}'):
        Catalog([unnamed])
    assert Catalog({"named": unnamed}).names == ["named"]


@pytest.mark.parametrize("unnamed", [add | add, flows.map(add), add.retry(1)])
def test_a_composition_may_be_named_like_its_combinator(unnamed: Any) -> None:
    name = unnamed.meta.name
    named = flow(unnamed, name=name)
    for each in (named, named.with_meta(version="2"), pickle.loads(pickle.dumps(named))):
        assert Catalog([each]).names == [name]
    assert fingerprint_of(named) == fingerprint_of(unnamed)
    with pytest.raises(NameNeeded):
        Catalog([flow(unnamed, version="2")])


def test_versions_match_exactly_and_none_takes_the_last() -> None:
    catalog = Catalog({"add": add.with_meta(version="1")})
    catalog.add("add", add, version="2")
    assert catalog.find("add", "1").version == "1"
    assert catalog.find("add").version == "2"
    with pytest.raises(FlowNotServed, match=r"'add' has no version '3' here.* '1', '2'"):
        catalog.find("add", "3")
    with pytest.raises(ConfigError, match="already served"):
        catalog.add("add", add, version="2")
    catalog.remove("add", "2")
    assert catalog.find("add").version == "1"
    catalog.remove("add")
    assert not len(catalog)


@pytest.mark.parametrize(
    ("name", "facts"),
    [("", {}), (3, {}), ("add", {"version": 3}), ("add", {"tags": "ab"}), ("add", {"tags": [1]})],
)
def test_what_routers_could_not_be_told_is_refused(name: Any, facts: dict[str, Any]) -> None:
    catalog = Catalog()
    with pytest.raises(ConfigError, match="expected"):
        catalog.add(name, add, **facts)
    assert not len(catalog)


def test_one_flow_needs_no_list() -> None:
    assert Catalog(add).names == ["add"]


async def test_the_first_call_finds_the_checks_of_the_input_made() -> None:
    made: list[object] = []

    class Money:
        @classmethod
        def __get_pydantic_core_schema__(cls, source: object, handler: object) -> Any:
            made.append(source)
            return core_schema.any_schema()

    def pay(amount: Money) -> None: ...

    pay.__annotations__["amount"] = Money
    async with Engine() as engine:
        FlowServer(Catalog([pay]), engine, clock=lambda: 0.0, rng=random.Random(1))
        assert made == [Money]


def break_down(value: object) -> int:
    raise KeyError(value)


@flow
def checked(x: Annotated[int, AfterValidator(break_down)]) -> int:
    return x


async def test_a_validator_that_breaks_is_a_failure_and_holds_up_no_drain() -> None:
    async with Engine() as engine:
        clock = asyncio.get_running_loop().time
        server = FlowServer(Catalog([checked]), engine, clock=clock, rng=random.Random(1))
        answers: list[Answer] = []
        assert server.begin(Call(flow="checked", input=1), answers.append) is None
        assert [answer.code for answer in answers] == [Code.FAILED]
        assert await server.drain(30.0) == 0


def test_a_function_may_have_the_name_function():
    def function(x): ...

    assert [each.name for each in Catalog([function])] == ["function"]

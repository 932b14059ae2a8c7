"""Idempotency keys of calls whose inputs and results have classes."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from typing import Any, Protocol

import pytest
from pydantic import BaseModel

from holon_actors import Engine, flow
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer
from tests.integrations.scripted_broker import Broker, ScriptedConsumer
from tests.support.waiting import until

ran: list[str] = []


class Size(Enum):
    SMALL = "small"


@dataclass
class Line:
    name: str
    size: Size = Size.SMALL


class Order(BaseModel):
    lines: list[Line]
    due: date
    total: Decimal = Decimal("1.50")


@flow
def confirm(order: Order, lines: list[Line]) -> Order:
    ran.append(order.lines[0].name)
    return order.model_copy(update={"lines": order.lines + lines})


class Client(Protocol):
    async def call(self, name: str, data: Any, /, *, idempotency_key: str) -> Any: ...


@asynccontextmanager
async def over_http(engine: Engine) -> AsyncIterator[Client]:
    async with (
        HttpServer(flows=[confirm], engine=engine) as server,
        HttpClient(server.address) as client,
    ):
        yield client


@asynccontextmanager
async def over_grpc(engine: Engine) -> AsyncIterator[Client]:
    async with (
        GrpcServer(flows=[confirm], engine=engine) as server,
        GrpcClient(server.address) as client,
    ):
        yield client


@pytest.mark.system
@pytest.mark.parametrize("serving", [over_http, over_grpc])
async def test_a_call_with_a_key_runs_once_whatever_its_types(serving: Any) -> None:
    ran.clear()
    order = {"lines": [{"name": "tea"}], "due": "2026-01-02"}
    data = {"order": order, "lines": [{"name": "cake", "size": "small"}]}
    async with Engine() as engine, serving(engine) as client:
        first = await client.call("confirm", data, idempotency_key="k")
        assert await client.call("confirm", data, idempotency_key="k") == first
    assert first["lines"] == [{"name": "tea", "size": "small"}, {"name": "cake", "size": "small"}]
    assert ran == ["tea"]


@pytest.mark.system
@pytest.mark.parametrize(
    "result",
    [{"a\udcff": ["name\ud800", 1.5]}, json.loads("[" * 100 + "]" * 100)],
    ids=["surrogate", "deep"],
)
async def test_a_result_that_only_json_can_hold_is_kept_too(result: Any) -> None:
    @flow
    def find() -> Any:
        ran.append("find")
        return result

    ran.clear()
    async with HttpServer(flows=[find]) as server, HttpClient(server.address) as client:
        for key in (None, "k", "k"):
            assert await client.call("/find", idempotency_key=key) == result
    assert ran == ["find", "find"]


@pytest.mark.parametrize(
    ("idempotent", "runs", "results"), [(None, 2, [b"1", b"1"]), (False, 1, [None, None])]
)
async def test_a_message_with_a_key_is_tried_again_unless_its_flow_may_run_only_once(
    idempotent: Any, runs: int, results: list[bytes | None]
) -> None:
    @flow(idempotent=idempotent)
    def fail_once(x: int) -> int:
        ran.append("once")
        if len(ran) == 1:
            raise ConnectionError("for a moment")
        return x

    ran.clear()
    broker = Broker(b"1", b"1")
    for message in broker.new:
        message.key, message.headers = b"in order", {"idempotency-key": "k"}
    async with ScriptedConsumer(broker, fail_once, max_attempts=3):
        await until(lambda: len(broker.settled) == 2)
    assert [each.result for each in broker.settled] == results
    assert len(ran) == runs

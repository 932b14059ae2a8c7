"""Calls with an idempotency key get the same over gRPC as calls without one."""

from __future__ import annotations

import math
import time
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import pytest
from pydantic import BaseModel

from holon_actors import flow
from holon_actors.integrations.grpc import GrpcCallError, GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer
from holon_actors.serving import Code, MemoryStore
from tests.integrations.grpc.test_types import VALUES, echo


@dataclass
class Reading:
    value: float


class Scan(BaseModel):
    image: bytes
    took: timedelta
    noise: float


MORE: list[tuple[Any, Any]] = [
    (float, math.nan),
    (list[float], [math.nan, -math.inf]),
    (dict[str, float], {"a": math.nan}),
    (Reading, Reading(math.nan)),
    (Scan, Scan(image=b"\xff", took=timedelta(seconds=5), noise=math.nan)),
]


@pytest.mark.slow
async def test_a_stored_answer_is_the_same_as_one_without_a_key() -> None:
    values = [*MORE, *((kind, value) for kind, value, _ in VALUES)]
    flows = {f"echo{number}": echo(kind) for number, (kind, _) in enumerate(values)}
    async with GrpcServer(flows=flows) as server, GrpcClient(server.address) as client:
        for name, (kind, value) in zip(flows, values, strict=True):
            plain = await client.call(name, {"value": value})
            for _ in range(2):
                kept = await client.call(name, {"value": value}, idempotency_key=name)
                assert repr(kept) == repr(plain), kind


async def test_numbers_that_json_lacks_are_different_inputs() -> None:
    async with GrpcServer(flows={"echo": echo(float)}) as one, GrpcClient(one.address) as client:
        await client.call("echo", [math.inf], idempotency_key="k")
        with pytest.raises(GrpcCallError) as caught:
            await client.call("echo", [-math.inf], idempotency_key="k")
        assert caught.value.code is Code.KEY_REUSED


@pytest.mark.parametrize("kind", [dict[str, int], Any])
async def test_a_map_has_the_same_order_in_every_process(kind: Any) -> None:
    """Else another server would take the same call for a new one with a used key."""

    def names(entries: Any) -> list[str]:
        return list(entries)

    names.__annotations__["entries"] = kind
    letters = list("abcdefghijklmnop")
    async with GrpcServer(flows=[names]) as server, GrpcClient(server.address) as client:
        assert await client.call("names", dict.fromkeys(letters, 1), idempotency_key="k") == letters


async def test_a_stored_result_that_the_reply_cannot_hold_says_so_each_time() -> None:
    @flow
    def large() -> int:
        return 2**63

    async with GrpcServer(flows=[large]) as server, GrpcClient(server.address) as client:
        for _ in range(2):
            with pytest.raises(GrpcCallError, match="64 bits"):
                await client.call("large", idempotency_key="k")


class Item(BaseModel):
    name: str


class NotedItem(Item):
    tags: list[str] = []
    note: str | None = None


@pytest.mark.parametrize("step", [1, -1], ids=["deploy", "rollback"])
async def test_a_key_holds_after_a_deploy_adds_fields_that_the_caller_leaves_out(step: int) -> None:
    runs: list[str] = []

    @flow(name="buy")
    async def old(item: Item, count: int) -> int:
        runs.append(item.name)
        return count

    @flow(name="buy")
    async def new(item: NotedItem, count: int, coupon: str | None = None) -> int:
        runs.append(item.name)
        return count

    store, order = MemoryStore(time.monotonic), {"item": {"name": "tea"}, "count": 2}
    for release in (old, new)[::step]:
        server = GrpcServer(port=0, flows=[release], idempotency_store=store)
        async with server, GrpcClient(server.address) as client:
            assert await client.call("buy", order, idempotency_key="k") == 2
            other = {"coupon": "free"} if release is new else {"count": 3}
            with pytest.raises(GrpcCallError) as raised:
                await client.call("buy", order | other, idempotency_key="k")
            assert raised.value.code is Code.KEY_REUSED
    assert runs == ["tea"]


async def test_a_key_holds_for_a_retry_that_names_an_omitted_field_in_another_order() -> None:
    runs: list[str] = []

    @flow
    async def buy(item: str, count: int, coupon: str | None = None) -> int:
        runs.append(item)
        return count

    options = {"port": 0, "flows": [buy], "idempotency_store": MemoryStore(time.monotonic)}
    async with GrpcServer(**options) as server, GrpcClient(server.address) as client:
        assert await client.call("buy", {"item": "tea", "count": 2}, idempotency_key="k") == 2
    async with HttpServer(**options) as server, HttpClient(server.address) as client:
        order = {"coupon": None, "item": "tea", "count": 2}
        assert await client.call("buy", order, idempotency_key="k") == 2
    assert runs == ["tea"]

"""Nodes and routers over real links."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from typing import Any

import pytest

from holon_actors import ConfigError, FlowInputError, flow
from holon_actors.mesh import MeshNode, Router, ServiceNotFound, StaticDiscovery
from holon_actors.serving import StreamNeeded
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("patient_links")]

ended: list[object] = []


@flow(idempotent=True)
def add(x: int, y: int) -> int:
    return x + y


@flow
def fail(text: str) -> None:
    raise LookupError(text)


def router_to(*nodes: MeshNode, **options: Any) -> Router:
    return Router(discovery=StaticDiscovery([node.endpoint for node in nodes]), **options)


async def test_a_flow_is_called_by_its_name() -> None:
    async with MeshNode("calculator", port=0) as node:
        await node.register("add", add)
        async with router_to(node) as router:
            assert await router.call("add", {"x": 5, "y": 3}, timeout=30.0) == 8
            assert await router.call("calculator/add", [1, 2]) == 3


async def test_a_flow_that_is_registered_later_is_known_soon() -> None:
    async with MeshNode("calculator", port=0) as node, router_to(node) as router:
        with pytest.raises(ServiceNotFound, match="service 'add': none of 1 nodes"):
            await router.call("add", [1, 2], timeout=0)
        await node.register("add", add)
        assert await router.call("add", [1, 2]) == 3


async def test_wrong_input_does_not_travel() -> None:
    async with MeshNode("calculator", port=0, flows=[add]) as node, router_to(node) as router:
        with pytest.raises(FlowInputError, match=r"'add'.*'z'"):
            await router.call("add", {"x": 1, "z": 2})


async def test_a_call_goes_to_a_node_whose_version_takes_its_input() -> None:
    def scaled(x: int, factor: int = 1) -> int:
        return factor * x

    def moved(x: int, by: int = 0) -> int:
        return x + by

    async with (
        MeshNode("old", port=0, flows={"work": scaled}) as old,
        MeshNode("new", port=0, flows={"work": moved}) as new,
        router_to(old, new, strategy="round-robin") as router,
    ):
        assert {await router.call("work", {"x": 2, "factor": 5}) for _ in range(4)} == {10}
        assert {await router.call("work", {"x": 2, "by": 5}) for _ in range(4)} == {7}


async def test_an_error_of_the_flow_keeps_its_type() -> None:
    async with MeshNode("calculator", port=0, flows=[fail]) as node, router_to(node) as router:
        with pytest.raises(LookupError, match="no such thing"):
            await router.call("fail", "no such thing")


@flow
async def count_to(limit: int) -> AsyncIterator[int]:
    try:
        for number in range(limit):
            yield number
    finally:
        ended.append(limit)


@flow(idempotent=True)
async def first_slow(marker: str) -> str:
    """Takes long for the first caller only."""
    if marker not in ended:
        ended.append(marker)
        await asyncio.sleep(3_600)
    return marker


async def test_a_stream_comes_whole_and_in_order() -> None:
    async with MeshNode("counter", port=0, flows=[count_to]) as node, router_to(node) as router:
        assert [item async for item in router.stream("count_to", 1_000)] == [*range(1_000)]


async def test_a_call_of_a_generator_points_to_stream() -> None:
    @flow
    def letters(text: str) -> Iterator[str]:
        yield from text

    served = {"count": count_to, "letters": letters, "after": add | letters}
    async with MeshNode("counter", port=0, flows=served) as node, router_to(node) as router:
        for name in served:
            with pytest.raises(StreamNeeded, match=rf"'{name}' is a generator: use stream"):
                await router.call(name, [1, 2])


async def test_a_closed_stream_ends_the_flow_on_its_node() -> None:
    async with MeshNode("counter", port=0, flows=[count_to]) as node, router_to(node) as router:
        async with aclosing(router.stream("count_to", 10**9)) as items:
            assert [await anext(items) for _ in range(3)] == [0, 1, 2]
        await until(lambda: 10**9 in ended)


async def test_an_error_comes_after_the_items_before_it() -> None:
    @flow
    async def broken() -> AsyncIterator[int]:
        yield 1
        raise LookupError("the second")

    async with MeshNode("counter", port=0, flows=[broken]) as node, router_to(node) as router:
        items = router.stream("broken")
        assert await anext(items) == 1
        with pytest.raises(LookupError, match="the second"):
            await anext(items)


async def test_a_hedged_call_is_answered_by_the_faster_of_two_nodes() -> None:
    nodes = [MeshNode("s", port=0, instance=name, flows=[first_slow]) for name in "ab"]
    async with nodes[0], nodes[1], router_to(*nodes) as router:
        assert await router.hedge("first_slow", "hedged", timeout=60.0) == "hedged"


async def test_only_what_may_run_twice_is_hedged() -> None:
    once = add.with_meta(idempotent=False)
    async with MeshNode("s", port=0, flows=[once]) as node, router_to(node) as router:
        with pytest.raises(ConfigError, match=r"hedge\('add'\): the flow is not idempotent"):
            await router.hedge("add", [1, 2])

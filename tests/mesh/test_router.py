"""The life of a router, and what it says to callers that are wrong."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import AsyncIterator
from typing import Any

import pytest
from holon_transports import CodecError, EndpointInUse

from holon_actors import ConfigError, SystemNotRunning, WrongThread, blocking, flow
from holon_actors.mesh import (
    Change,
    MeshNode,
    NodeAddress,
    Router,
    ServiceNotFound,
    StaticDiscovery,
)
from holon_actors.serving import OutcomeUnknown
from tests.mesh.scripted import Listed
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("patient_links")]

began: list[str] = []


@flow
async def echo(value: Any) -> Any:
    return value


@flow(idempotent=False)
async def wait_long(name: str) -> None:
    began.append(name)
    await asyncio.sleep(3_600)


@flow
async def odd(_: Any) -> object:
    return object()


@flow
async def odd_items(_: Any) -> AsyncIterator[object]:
    yield 1
    yield object()
    yield 3


@flow
async def count_to(limit: int) -> AsyncIterator[int]:
    for number in range(limit):
        yield number


FLOWS = [echo, wait_long, odd, odd_items, count_to]


@pytest.fixture
async def node() -> AsyncIterator[MeshNode]:
    async with MeshNode("n", port=0, flows=FLOWS) as started:
        yield started


def router_to(*nodes: MeshNode) -> Router:
    return Router(discovery=StaticDiscovery([node.endpoint for node in nodes]))


async def test_two_nodes_and_two_routers_live_in_one_process() -> None:
    async with MeshNode("a", port=0, flows={"a": echo}) as a, MeshNode("b", port=0) as b:
        await b.register("b", echo)
        assert a.instance != b.instance
        async with router_to(a, b) as first, router_to(a, b) as second:
            for router in (first, second):
                assert [await router.call(name, 1) for name in "ab"] == [1, 1]


async def test_a_taken_port_is_named_and_leaves_nothing_running() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        node = MeshNode("n", port=port)
        with pytest.raises(EndpointInUse, match=str(port)):
            await node.start()
        await node.stop()


async def test_a_node_that_cannot_be_announced_ends() -> None:
    class Broken(Listed):
        async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
            raise OSError("nobody listens")

    node = MeshNode("n", port=0, discovery=Broken())
    with pytest.raises(OSError, match="nobody listens"):
        await node.start()
    async with MeshNode("n", bind=node.endpoint):  # the port is free again
        pass


async def test_a_node_starts_once(node: MeshNode) -> None:
    with pytest.raises(ConfigError, match=r"MeshNode\('n'\) has started before"):
        await node.start()


async def test_a_router_that_does_not_run_says_so(node: MeshNode) -> None:
    router = router_to(node)
    with pytest.raises(SystemNotRunning, match="the router has not started"):
        await router.call("echo")
    async with router:
        assert await router.call("echo", 1) == 1
    with pytest.raises(SystemNotRunning, match="has been stopped"):
        await router.call("echo")
    await router.stop()


async def test_calls_under_way_end_with_their_router(node: MeshNode) -> None:
    async with router_to(node) as router:
        calling = asyncio.get_running_loop().create_task(router.call("wait_long", "stopped"))
        await until(lambda: "stopped" in began)
    with pytest.raises(OutcomeUnknown):
        await calling


async def test_a_start_that_is_cancelled_leaves_nothing_running() -> None:
    class Silent(Listed):
        async def watch(self) -> AsyncIterator[Change]:
            await asyncio.Event().wait()
            yield Change()

    before = asyncio.all_tasks()
    router = Router(discovery=Silent())
    starting = asyncio.get_running_loop().create_task(router.start())
    await asyncio.sleep(0)
    starting.cancel()
    await asyncio.wait([starting])
    assert asyncio.all_tasks() == before


async def test_a_router_can_be_called_from_other_threads(node: MeshNode) -> None:
    async with router_to(node) as router:

        def elsewhere() -> tuple[Any, int]:
            return asyncio.run(router.call("echo", 5)), threading.get_ident()

        found, thread = await asyncio.to_thread(elsewhere)
        assert found == 5
        assert thread != threading.get_ident()

        async def read() -> None:
            await anext(router.stream("count_to", 3))

        with pytest.raises(WrongThread):
            await asyncio.to_thread(lambda: asyncio.run(read()))


async def test_a_router_without_await(node: MeshNode) -> None:
    def use() -> list[Any]:
        with blocking.Router(discovery=StaticDiscovery([node.endpoint])) as router:
            items = router.stream("count_to", 10**9)
            first = [next(items), next(items)]
            items.close()
            services = {service["name"] for service in router.describe()}
            return [router.call("echo", 1), router.hedge("echo", 2), first, services]

    names = {flow.meta.name for flow in FLOWS}
    assert await asyncio.to_thread(use) == [1, 2, [0, 1], names]


async def test_what_cannot_travel_is_named_with_service_and_node(node: MeshNode) -> None:
    where = f"service '{{}}', at {node.endpoint}: the {{}} cannot be serialized"
    async with router_to(node) as router:
        with pytest.raises(CodecError, match=where.format("echo", "input")):
            await router.call("echo", object())
        with pytest.raises(CodecError, match=where.format("echo", "input")):
            await router.call("echo", [bytes(2**20)] * 3_000)  # over the limit
        with pytest.raises(CodecError, match=where.format("odd", "result")):
            await router.call("odd")
        with pytest.raises(CodecError, match=r"builtins\.object cannot be serialized"):
            await router.call("odd", idempotency_key="k")
        assert await router.call("echo", "still there") == "still there"


async def test_an_item_that_cannot_travel_ends_its_stream(node: MeshNode) -> None:
    async with router_to(node) as router:
        items = router.stream("odd_items")
        assert await anext(items) == 1
        with pytest.raises(
            CodecError, match=r"service 'odd_items', .*: item 1 cannot be serialized"
        ):
            await anext(items)


async def test_arguments_that_make_no_sense_are_named(node: MeshNode) -> None:
    async with router_to(node) as router:
        with pytest.raises(ConfigError, match="hash_key=5"):
            await router.call("echo", hash_key=5)  # type: ignore[arg-type]
        with pytest.raises(ConfigError, match="timeout='soon'"):
            await router.call("echo", timeout="soon")
        for key in (5, ""):
            with pytest.raises(ConfigError, match=f"idempotency_key={key!r}"):
                await router.call("echo", idempotency_key=key)  # type: ignore[arg-type]
        with pytest.raises(ConfigError, match="version=2"):
            await router.call("echo", version=2)  # type: ignore[arg-type]
        with pytest.raises(ConfigError, match="service=None"):
            await router.call(None)  # type: ignore[arg-type]
        with pytest.raises(ServiceNotFound, match=r"no version '2'.*without a version"):
            await router.call("echo", version="2")
    with pytest.raises(ConfigError, match="StaticDiscovery"):
        Router(discovery=[node.endpoint])  # type: ignore[arg-type]

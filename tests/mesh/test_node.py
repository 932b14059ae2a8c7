"""A node as a way in: what its actor answers to a router's messages."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from itertools import count
from typing import Any

import pytest

from holon_actors import Actor, ActorRef, ActorSystem, ConfigError, Engine, Rejected, flow
from holon_actors.actors.remote.error_codec import rebuild
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.mesh import call as mesh_call
from holon_actors.mesh.messages import CallFlow, CancelCall
from holon_actors.serving import Answer, Call, Code
from tests.serving.conformance import FLOWS, Conformance, Serving
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("patient_links")]


@dataclass
class OverLinks:
    node: MeshNode
    actor: ActorRef[Any]
    sender: ActorRef[Any]
    numbers: Any = field(default_factory=count)

    async def call(self, call: Call) -> Answer:
        message = CallFlow(
            next(self.numbers),
            call.flow,
            call.input,
            call.version,
            call.timeout,
            call.idempotency_key,
            call.trace.traceparent if call.trace else "",
            call.trace.state if call.trace else "",
            baggage=call.trace.baggage if call.trace else "",
        )
        try:
            answered = await self.actor.ask(message, timeout=30.0, sender=self.sender)
        except asyncio.CancelledError:
            self.actor.tell(CancelCall(message.number), self.sender)
            raise
        error = None if answered.error is None else rebuild(answered.error)
        return Answer(Code(answered.code), answered.value, error, answered.retry_after_s)

    async def drain(self, timeout: float) -> int:
        return await self.node.drain(timeout)


class Caller(Actor):
    """Stands for a router."""


@pytest.fixture
async def serving() -> AsyncIterator[Serving]:
    async with AsyncExitStack() as stack:
        system = await stack.enter_async_context(ActorSystem("caller"))
        caller = system.spawn(Caller)

        async def start(**options: Any) -> OverLinks:
            engine = await stack.enter_async_context(Engine(**options))
            node = MeshNode("node", port=0, flows=FLOWS, engine=engine)
            await stack.enter_async_context(node)
            peer = await system.connect(node.endpoint)
            actor = system.ref(f"holon://{peer.name}@{peer.endpoint}/user/mesh")
            return OverLinks(node, actor, caller)

        yield start


class TestNode(Conformance):
    """Over links between two systems."""


async def test_a_flow_calls_others_of_its_node_without_a_discovery_and_holds_no_slot() -> None:
    @flow
    async def depth(left: int) -> int:
        return 0 if left == 0 else 1 + await mesh_call("s/depth", left - 1)

    @flow
    async def wrong() -> None:
        await mesh_call("elsewhere")

    async with (
        Engine(max_concurrency=1) as engine,
        MeshNode("s", port=0, flows=[depth, wrong], engine=engine) as node,
    ):
        assert await node.call("depth", 5, timeout=30.0) == 5
        with pytest.raises(ConfigError, match=r"has no flow 'elsewhere'.*discovery="):
            await node.call("wrong")


async def test_flows_in_threads_call_others_and_hold_no_slot() -> None:
    began, cancelled = asyncio.Event(), asyncio.Event()

    @flow(isolation="thread")
    def depth(left: int) -> int:
        return 0 if left == 0 else 1 + asyncio.run(mesh_call("depth", left - 1))

    @flow(isolation="thread")
    def wait() -> None:
        asyncio.run(mesh_call("hold"))

    @flow
    async def hold() -> None:
        began.set()
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    async with (
        Engine(max_concurrency=1) as engine,
        MeshNode("s", port=0, flows=[depth, wait, hold], engine=engine) as node,
        MeshNode("t", port=0, discovery=StaticDiscovery([node.endpoint])) as other,
    ):
        for way_in in (node, other):
            assert await way_in.call("depth", 3, timeout=30.0) == 3
            calling = asyncio.ensure_future(way_in.call("wait"))
            await began.wait()
            calling.cancel()
            await cancelled.wait()
            await until(lambda: not engine.stats().leases)
            began.clear()
            cancelled.clear()


async def test_a_node_that_passes_a_call_on_in_vain_names_its_own_flows_too() -> None:
    @flow
    def price(item: str) -> float:
        return 1.0

    async with (
        MeshNode("prices", port=0, flows=[price]) as other,
        MeshNode("shop", port=0, discovery=StaticDiscovery([other.endpoint])) as node,
    ):
        await node.register("order", price, version="1")
        assert (await node.route(Call(flow="price", input="tea"))).value == 1.0
        unknown = await node.route(Call(flow="order", version="2"))
        assert unknown.code is Code.NOT_FOUND
        assert str(unknown.error) == (
            "service 'order': flow 'order' has no version '2' here; available: '1'; elsewhere,"
            " none of 1 nodes serves it; available: price"
        )


@pytest.mark.parametrize("options", [{}, {"idempotency_key": "once"}])
async def test_a_node_logs_a_failure_with_its_exception_but_no_rejection(options, caplog):
    @flow
    def share(people: int) -> float:
        if people < 0:
            raise Rejected("too few")
        return 1 / people

    async with (
        MeshNode("node", port=0, flows=[share]) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as router,
    ):
        with pytest.raises(Rejected):
            await router.call("share", -1)
        with pytest.raises(ZeroDivisionError):
            await router.call("share", 0, **options)
    (record,) = [each for each in caplog.records if each.levelname == "ERROR"]
    assert record.getMessage().startswith("flow 'share' failed (trace ")
    assert record.exc_info[0] is ZeroDivisionError

"""W3C baggage goes wherever its trace goes."""

from __future__ import annotations

from contextlib import nullcontext
from typing import Any

import pytest

from holon_actors import Actor, ActorSystem, flow
from holon_actors.distributed import Coordinator, Worker
from holon_actors.integrations.grpc import GrpcClient, GrpcServer
from holon_actors.integrations.http import HttpClient, HttpServer
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.trace_context import TraceContext, current_trace
from holon_actors.viz import TraceRecorder

BAGGAGE = "tenant=7,name=J%C3%B6rg;private"


def baggage(x: int) -> str:
    trace = current_trace.get()
    return "" if trace is None else trace.baggage


@pytest.mark.matrix
@pytest.mark.system
@pytest.mark.parametrize("is_recorded", [False, True])
async def test_baggage_goes_along_on_every_hop(is_recorded: bool) -> None:
    last = flow(baggage, isolation="process")

    async def first(x: int) -> Any:
        return await rpc_client.call("second", x)

    async def second(x: int) -> Any:
        return await router.call("third", x)

    async def third(x: int) -> Any:
        return await coordinator.execute(last, x)

    async with (
        Worker(bind="tcp://127.0.0.1:0", flows=[last]) as worker,
        Coordinator(workers=[str(worker.endpoint)]) as coordinator,
        MeshNode(name="relay", port=0, flows=[third]) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as router,
        GrpcServer(flows=[second]) as rpc,
        GrpcClient(rpc.address) as rpc_client,
        HttpServer(flows=[first]) as web,
        HttpClient(web.address, headers={"baggage": BAGGAGE}) as with_baggage,
        HttpClient(web.address) as without,
    ):
        systems = [system for each in (web, rpc, node, worker) for system in each.systems]
        with TraceRecorder(*systems) if is_recorded else nullcontext():
            assert await with_baggage.call("/first", 1) == BAGGAGE
            assert await without.call("/first", 1) == ""


class Reader(Actor):
    def receive(self, message: int, sender: Any) -> Any:
        trace = current_trace.get()
        return None if trace is None else [trace.state, trace.baggage]


async def test_messages_take_baggage_to_other_nodes() -> None:
    here, there = "inproc://baggage-here", "inproc://baggage-there"
    async with ActorSystem("here", bind=here) as one, ActorSystem("there", bind=there) as other:
        reader = one.ref(str(other.spawn(Reader, name="reader").address))
        await reader.ask(0)
        with TraceRecorder(one, other):
            token = current_trace.set(TraceContext("1" * 32, "2" * 16, True, "a=1", BAGGAGE))
            assert await reader.ask(1) == ["a=1", BAGGAGE]
            current_trace.reset(token)

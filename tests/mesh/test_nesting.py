"""Flows that call flows of other nodes."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import Engine, flow
from holon_actors.flows import context, current_context
from holon_actors.mesh import MeshNode, Router, StaticDiscovery, call
from holon_actors.runtime import time_remaining
from holon_actors.serving import Call
from holon_actors.testing import Simulation
from holon_actors.trace_context import TraceContext, current_trace

ABOVE = TraceContext("1" * 32, "2" * 16, state="vendor=1")
DISCOVERY = StaticDiscovery(["sim://one", "sim://other"])


@flow
async def ping(left: int) -> int:
    return 0 if left == 0 else 1 + await call("pong", left - 1)


@flow
async def pong(left: int) -> int:
    return 0 if left == 0 else 1 + await call("ping", left - 1)


@flow
async def slow_relay() -> float | None:
    await asyncio.sleep(2.0)
    left: float | None = await call("left", timeout=60.0)
    return left


@flow
async def left() -> float | None:
    return time_remaining(asyncio.get_running_loop().time())


async def start(sim: Simulation, name: str, served: Any) -> MeshNode:
    """Start a node with a single slot, at a machine of its own."""
    system = sim.node(name)
    engine = Engine(max_concurrency=1, queue_size=1, system=system)
    node = MeshNode(name, system=system, flows=served, engine=engine, discovery=DISCOVERY)
    await node.start()
    return node


def test_the_deadline_of_the_first_caller_holds_for_all_calls_that_follow() -> None:
    async def main(sim: Simulation) -> None:
        await start(sim, "other", [left])
        first = await start(sim, "one", [slow_relay])
        found = await first.call("slow_relay", timeout=5.0)
        assert found == pytest.approx(3.0, abs=0.1)

    Simulation(1).run(main)


@flow
async def relay() -> list[Any]:
    return [here(), await call("surroundings")]


@flow
async def surroundings() -> list[Any]:
    return here()


def here() -> list[Any]:
    trace = current_trace.get()
    assert trace is not None
    return [trace.trace_id, trace.span_id, trace.state, dict(current_context())]


def test_trace_and_context_go_along_on_every_hop() -> None:
    async def main(sim: Simulation) -> None:
        await start(sim, "other", [surroundings])
        await start(sim, "one", [relay])
        async with Router(discovery=DISCOVERY, system=sim.node("client")) as router:
            current_trace.set(ABOVE)
            with context(customer="c1").active():
                near, far = await router.call("relay")
            for trace_id, _, state, values in (near, far):
                assert (trace_id, state) == (ABOVE.trace_id, "vendor=1")
                assert values == {"customer": "c1"}
            assert len({ABOVE.span_id, near[1], far[1]}) == 3

    Simulation(1).run(main)


def test_trace_and_context_go_along_with_a_call_that_a_node_passes_on() -> None:
    async def main(sim: Simulation) -> None:
        await start(sim, "other", [surroundings])
        first = await start(sim, "one", [ping])
        asked = Call(flow="surroundings", trace=ABOVE, context={"customer": "c1"})
        answer = await first.route(asked)
        trace_id, _, state, values = answer.value
        assert (trace_id, state, values) == (ABOVE.trace_id, "vendor=1", {"customer": "c1"})
        assert current_trace.get() is None

    Simulation(1).run(main)


def test_services_that_call_each_other_complete_with_one_slot_each() -> None:
    async def main(sim: Simulation) -> None:
        first = await start(sim, "one", [ping])
        await start(sim, "other", [pong])
        await asyncio.sleep(10.0)  # the first node learns of the other
        assert await first.call("ping", 9, timeout=20.0) == 9

    Simulation(1).run(main)

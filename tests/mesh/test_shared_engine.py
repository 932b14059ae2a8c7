"""`mesh.call` in flows that run on a node's engine, but were not called through the mesh."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest

from holon_actors import Engine, flow, mesh
from holon_actors.errors import ConfigError
from holon_actors.mesh import MeshNode, StaticDiscovery
from holon_actors.testing import Simulation


@flow
async def double(number: int) -> int:
    return 2 * number


@flow
async def front(number: int) -> int:
    result: int = await mesh.call("double", number)
    return result


@flow
async def fronts(number: int) -> AsyncIterator[int]:
    yield await mesh.call("double", number)


@flow
def blocking_front(number: int) -> int:
    result: int = asyncio.run(mesh.call("double", number))
    return result


def with_node(scenario: Callable[[Engine, MeshNode], Awaitable[None]]) -> None:
    async def run(sim: Simulation) -> None:
        system = sim.node("one")
        found = StaticDiscovery(["sim://one"])
        async with (
            Engine(max_concurrency=1, system=system) as engine,
            MeshNode("one", system=system, flows=[double], engine=engine, discovery=found) as node,
        ):
            await scenario(engine, node)

    Simulation(1).run(run)


def test_a_flow_a_stream_and_a_nested_flow_find_the_node_of_their_engine() -> None:
    async def scenario(engine: Engine, _node: MeshNode) -> None:
        @flow
        async def outer(number: int) -> int:
            return await engine.execute(front, number)

        assert await engine.execute(front, 1) == 2
        assert await engine.execute(outer, 2) == 4
        assert [item async for item in engine.stream(fronts, 3)] == [6]

    with_node(scenario)


def test_a_flow_can_call_while_the_node_drains_but_not_after_it_has_stopped() -> None:
    async def scenario(engine: Engine, node: MeshNode) -> None:
        await node.drain()
        assert await engine.execute(front, 1) == 2
        await node.stop()
        with pytest.raises(ConfigError, match="needs a running MeshNode"):
            await engine.execute(front, 1)

    with_node(scenario)


def test_the_node_of_another_engine_is_not_used() -> None:
    async def scenario(_engine: Engine, node: MeshNode) -> None:
        async with Engine(system=node.system) as other:
            with pytest.raises(ConfigError, match="pass the same engine="):
                await other.execute(front, 1)
        with pytest.raises(ConfigError, match="use a Router"):
            await mesh.call("double", 1)

    with_node(scenario)


@pytest.mark.system
def test_a_thread_can_call_and_a_worker_process_learns_why_it_cannot() -> None:
    async def run() -> None:
        async with (
            Engine(max_concurrency=1) as engine,
            MeshNode("one", port=0, flows=[double], engine=engine),
        ):
            assert await engine.execute(blocking_front, 1, isolation="thread") == 2
            with pytest.raises(ConfigError, match='does not work with isolation="process"'):
                await engine.execute(blocking_front, 1, isolation="process")

    asyncio.run(run())

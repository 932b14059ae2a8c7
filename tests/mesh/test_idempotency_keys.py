"""Which calls of the mesh share an idempotency key."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import as_caller, flow
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.mesh.moved_keys import earlier_nodes
from holon_actors.mesh.service_table import KnownNode
from holon_actors.serving.stored_answers import KEEP_S
from holon_actors.testing import Simulation


@pytest.mark.system
async def test_a_caller_has_the_same_keys_through_a_router_and_on_the_node_itself() -> None:
    runs = []

    @flow
    async def work(number: int) -> None:
        runs.append(number)

    async with (
        MeshNode("shop", port=0, flows=[work]) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as router,
    ):
        with as_caller("ada"):
            await router.call("work", 1, idempotency_key="k")
            await node.call("work", 1, idempotency_key="k")
        with as_caller("bob"):
            await node.call("work", 2, idempotency_key="k")

    assert runs == [1, 2]


class Fleet:
    """Nodes that charge orders, and that each new router finds."""

    def __init__(self, sim: Simulation) -> None:
        self.sim = sim
        self.names: list[str] = []
        self.charges: list[int] = []
        self.routers = 0

    async def join(self, name: str, **options: Any) -> None:
        async def charge(order: int) -> str:
            self.charges.append(order)
            return name

        node = MeshNode("billing", flows=[charge], system=self.sim.node(name), **options)
        await node.start()
        self.names.append(name)
        await asyncio.sleep(1)

    def router(self) -> Router:
        self.routers += 1
        discovery = StaticDiscovery([f"sim://{name}" for name in self.names])
        return Router(discovery=discovery, system=self.sim.node(f"router-{self.routers}"))

    async def charge(self, orders: range) -> list[str]:
        async with self.router() as router:
            with as_caller("ada"):
                return [await router.call("charge", n, idempotency_key=f"k{n}") for n in orders]


def test_nodes_that_join_repeat_no_call_and_take_their_share_of_new_keys() -> None:
    async def main(sim: Simulation) -> None:
        fleet = Fleet(sim)
        results: list[str] = []
        for name in "abcd":
            await fleet.join(name)
            repeated = await fleet.charge(range(len(results) + 20))
            assert repeated[: len(results)] == results
            assert name in repeated
            results = repeated
        assert fleet.charges == list(range(80))

    Simulation(1).run(main)


def test_an_earlier_node_that_does_not_reply_fails_no_call() -> None:
    async def main(sim: Simulation) -> None:
        fleet = Fleet(sim)
        await fleet.join("a")
        await fleet.join("b")
        order = (await fleet.charge(range(10))).index("b")
        async with fleet.router() as router:
            sim.network.partition({"a"}, {"router-2"})
            assert await router.call("charge", 0, idempotency_key=f"k{order}", timeout=2) == "b"

    Simulation(1).run(main)


@pytest.mark.parametrize(
    ("ages_s", "asked"),
    [
        ([10, 20, 15, 30], [1, 3]),
        ([30, 20, 10], []),
        ([KEEP_S + 1, KEEP_S + 2], []),
        ([10, KEEP_S + 1, KEEP_S + 2], [1]),
        # A node without an age has a shared store, or does not know the question.
        ([None, 20], []),
        ([10, None, 20], [2]),
    ],
)
def test_only_the_nodes_that_can_have_had_a_key_are_asked(ages_s: Any, asked: list[int]) -> None:
    nodes = [KnownNode("", joined_at=None if age is None else -age) for age in ages_s]
    assert earlier_nodes(nodes, 0.0) == [nodes[index] for index in asked]

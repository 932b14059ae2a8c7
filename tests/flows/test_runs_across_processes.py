"""A function keeps its idempotency key if a router, a coordinator or a client repeats its call."""

import asyncio
from collections import defaultdict
from functools import partial

import pytest

from holon_actors import flow, flows
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster, this_worker


class Provider:
    """Notes the keys of each order. The first request ends the node that has sent it."""

    def __init__(self):
        self.keys = defaultdict(list)

    async def charge(self, order, crash):
        is_first = not self.keys
        self.keys[order].append(flows.idempotency_key())
        if is_first:
            asyncio.get_running_loop().call_soon(crash)
            await asyncio.sleep(3600)

    def check(self, orders):
        assert max(map(len, self.keys.values())) > 1
        assert [len(set(self.keys[order])) for order in orders] == [1] * len(orders)
        assert len({keys[0] for keys in self.keys.values()}) == len(orders)


def test_a_call_that_a_router_repeats_on_another_node_has_the_same_key():
    provider = Provider()

    async def main(sim):
        for name in "ab":

            @flow(idempotent=True)
            async def charge(order: int, *, node: str = name) -> None:
                await provider.charge(order, partial(sim.crash, node))

            await MeshNode("billing", flows=[charge], system=sim.node(name)).start()
        discovery = StaticDiscovery(["sim://a", "sim://b"])
        async with Router(discovery=discovery, system=sim.node("router")) as router:
            for order in range(3):
                await router.call("charge", order)

    Simulation(1).run(main)
    provider.check(range(3))


@pytest.mark.parametrize("count", [1, 40])
def test_a_task_that_a_coordinator_repeats_on_another_worker_has_the_same_key(count):
    provider = Provider()
    simulations = []

    @flow
    async def charge(order: int) -> None:
        sim, worker = simulations[0], this_worker()
        await provider.charge(order, partial(sim.crash, worker))

    async def scenario(sim, coordinator):
        simulations.append(sim)
        assert len([_ async for _ in coordinator.map(charge, range(count))]) == count

    run_cluster(scenario, [charge])
    provider.check(range(count))


def test_two_jobs_with_the_same_items_have_different_keys():
    @flow
    def take(_: int) -> str:
        return flows.idempotency_key()

    async def scenario(_, coordinator):
        keys = [key for _ in range(2) async for key in coordinator.map(take, [1, 1])]
        assert len(set(keys)) == 4

    run_cluster(scenario, [take])


def test_a_call_that_its_client_repeats_on_a_new_server_has_the_same_key():
    @flow
    async def take(_: int) -> str:
        return flows.idempotency_key()

    async def main(sim):
        keys = []
        for name, client_key in [("a", "first"), ("b", "first"), ("c", "second")]:
            async with MeshNode("billing", flows=[take], system=sim.node(name)) as node:
                keys.append(await node.call("take", 1, idempotency_key=client_key))
        assert keys[0] == keys[1] != keys[2]

    Simulation(1).run(main)

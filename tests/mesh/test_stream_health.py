"""What a long stream says about the health of its node."""

import asyncio
from collections import Counter
from contextlib import aclosing, suppress

import pytest

from holon_actors.mesh import CallTimeout, MeshNode, Router, StaticDiscovery
from holon_actors.testing import Simulation


def run_with_feeds(scenario, items_by_node):
    """Run a scenario with a router. Each node's feed hangs after the number of items that
    `items_by_node` has for it at that time, and yields the node's name once a second until then.
    """

    def make_feed(name):
        async def feed():
            for _ in range(items_by_node[name]):
                yield name
                await asyncio.sleep(1)
            await asyncio.Event().wait()

        return feed

    async def main(sim):
        for name in items_by_node:
            await MeshNode("news", flows={"feed": make_feed(name)}, system=sim.node(name)).start()
        nodes = StaticDiscovery([f"sim://{name}" for name in items_by_node])
        router = Router(discovery=nodes, strategy="round-robin", system=sim.node("app"))
        async with router:
            return await scenario(router)

    return Simulation(1).run(main)


async def subscribe(router, seconds):
    """Read a feed until its timeout, and return the node that sent it, if any."""
    sender = None
    with suppress(CallTimeout):
        async with aclosing(router.stream("feed", timeout=seconds)) as items:
            async for name in items:
                sender = name
    return sender


def list_health(router):
    return [endpoint["health"] for endpoint in router.describe()[0]["endpoints"]]


def test_subscriptions_that_deliver_until_their_timeout_eject_no_node():
    async def scenario(router):
        await asyncio.gather(*(subscribe(router, 8.5) for _ in range(14)))
        return list_health(router)

    assert run_with_feeds(scenario, {"a": 1000, "b": 1000}) == ["ok", "ok"]


def test_the_first_item_of_a_trial_call_lets_its_node_take_calls_again():
    items_by_node = {"a": 0, "b": 1000}

    async def scenario(router):
        await asyncio.gather(*(subscribe(router, 2.5) for _ in range(12)))
        assert list_health(router) != ["ok", "ok"]
        items_by_node["a"] = 1000
        await asyncio.sleep(5)
        subscriptions = []
        for _ in range(12):
            subscriptions.append(asyncio.create_task(subscribe(router, 30)))
            await asyncio.sleep(1)
        return Counter(await asyncio.gather(*subscriptions))

    assert run_with_feeds(scenario, items_by_node)["a"] >= 4


def test_a_node_that_sends_one_item_and_hangs_still_loses_its_calls():
    async def scenario(router):
        return Counter([await subscribe(router, 3.5) for _ in range(90)])

    senders = run_with_feeds(scenario, {"a": 1, "b": 1000, "c": 1000})
    assert senders["a"] < senders["b"] / 2


@pytest.mark.parametrize("pauses", [[0, 60], [0.3] * 10], ids=["hangs", "is too slow"])
def test_a_node_that_cannot_finish_the_streams_that_another_can_is_ejected(pauses):
    async def broken_rows():
        for pause in pauses:
            await asyncio.sleep(pause)
            yield "a"

    async def rows():
        yield "b"

    async def scenario(sim):
        for name, feed in {"a": broken_rows, "b": rows}.items():
            await MeshNode("news", flows={"feed": feed}, system=sim.node(name)).start()
        nodes = StaticDiscovery(["sim://a", "sim://b"])
        router = Router(discovery=nodes, strategy="round-robin", system=sim.node("app"))
        async with router:
            reads = []
            for _ in range(200):
                reads.append(asyncio.create_task(subscribe(router, 1)))
                await asyncio.sleep(0.25)
            return Counter(await asyncio.gather(*reads))

    assert Simulation(1).run(scenario)["a"] <= 15

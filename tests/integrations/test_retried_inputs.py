"""Inputs that can be read only once, when a router, a coordinator or a consumer retries."""

import asyncio
import io
from collections.abc import Iterable

import pytest
from pydantic import BaseModel

from holon_actors import OutcomeUnknown, flow
from holon_actors.mesh import MeshNode, Router, StaticDiscovery
from holon_actors.runtime.nesting import current_execution
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster
from tests.integrations.scripted_broker import Broker, ScriptedConsumer
from tests.support.virtual_time import run_virtual
from tests.support.waiting import until


class Numbers(BaseModel):
    items: Iterable[int]


def numbers():
    yield from (1, 2)


def lost_once(seen):
    @flow(idempotent=True)
    async def read(given: Numbers | Iterable[int]):
        seen.append(list(getattr(given, "items", given)))
        if len(seen) == 1:
            current_execution.get().cancel()
            await asyncio.sleep(60)
        return seen[-1]

    return read


def through_mesh(read, calls, router_at):
    async def scenario(sim):
        for name in "ab":
            await MeshNode("s", system=sim.node(name), flows={"read": read}).start()
        discovery = StaticDiscovery(["sim://a"] if router_at == "a" else ["sim://a", "sim://b"])
        async with Router(discovery=discovery, system=sim.node(router_at)) as router:
            await calls(router)

    Simulation(1).run(scenario)


SENDABLE = [lambda: [1, 2], lambda: Numbers(items=[1, 2]), lambda: Numbers(items=numbers())]


@pytest.mark.parametrize("make", [*SENDABLE, lambda: Numbers(items=numbers()).items])
def test_a_router_sends_all_items_again(make):
    seen = []
    through_mesh(lost_once(seen), lambda router: router.call("read", make()), "client")
    assert seen == [[1, 2], [1, 2]]


@pytest.mark.parametrize("make", [numbers, lambda: {"in": io.BytesIO(b"a")}])
def test_a_router_does_not_repeat_what_a_node_of_its_own_system_has_read(make):
    seen = []

    async def read(given):
        seen.append(list(given["in"] if isinstance(given, dict) else given))
        current_execution.get().cancel()
        await asyncio.sleep(60)

    async def calls(router):
        with pytest.raises(OutcomeUnknown, match="can be read only once"):
            await router.call("read", make())

    through_mesh(flow(read), calls, "a")
    assert len(seen) == 1


@pytest.mark.parametrize("make", SENDABLE)
def test_a_coordinator_sends_all_items_again(make):
    seen = []
    read = lost_once(seen)
    run_cluster(lambda _, coordinator: coordinator.execute(read, make()), [read])
    assert seen == [[1, 2], [1, 2]]


@pytest.mark.parametrize("content", [b"[1, 2]", b'{"items": [1, 2]}'])
def test_each_attempt_of_a_consumer_gets_all_items(content):
    seen, broker = [], Broker(content)

    @flow(isolation="inline")
    def read(given: Numbers | Iterable[int]):
        seen.append(list(getattr(given, "items", given)))
        if len(seen) < 3:
            raise ConnectionError

    async def consume():
        async with ScriptedConsumer(broker, read, max_attempts=3):
            await until(lambda: broker.settled)

    run_virtual(consume())
    assert seen == [[1, 2]] * 3

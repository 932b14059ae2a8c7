"""The commands of the mesh wait for a node that listens, but does not serve yet."""

import asyncio

import pytest

from holon_actors import Actor, ActorSystem, flow
from holon_actors.cli.attach.errors import NodeNotReached
from holon_actors.cli.attach.targets import Access
from holon_actors.cli.mesh_client import call_flow, describe
from holon_actors.mesh import MeshNode
from holon_actors.mesh.messages import CallFlow
from holon_actors.mesh.node_actor import ACTOR_NAME
from tests.actors.kit import virtual

ENDPOINT = "inproc://shop"
CALL = CallFlow(1, "double", 21, None, 5.0, None)


@virtual
async def test_a_call_and_a_description_wait_for_the_start_of_the_node():
    inputs = []

    @flow
    async def double(number: int) -> int:
        inputs.append(number)
        return 2 * number

    async with ActorSystem("shop", bind=ENDPOINT) as system:
        calling = asyncio.create_task(call_flow(ENDPOINT, CALL, Access()))
        await asyncio.sleep(2)
        async with MeshNode("shop", flows=[double], system=system):
            assert await calling == 42
        describing = asyncio.create_task(describe(ENDPOINT, Access()))
        await asyncio.sleep(2)
        async with MeshNode("shop", flows=[double], system=system):
            assert (await describing)["node"] == "shop"
    assert inputs == [21]


@virtual
async def test_the_error_says_that_a_system_has_no_node():
    async with ActorSystem("shop", bind=ENDPOINT):
        with pytest.raises(NodeNotReached, match="has no mesh node"):
            await call_flow(ENDPOINT, CALL, Access())


@virtual
async def test_a_call_that_has_reached_a_node_is_not_repeated_at_its_successor():
    calls = []

    class StoppingNode(Actor):
        def receive(self, call, sender):
            calls.append(call)
            self.defer_reply()
            self.stop()

    async with ActorSystem("shop", bind=ENDPOINT) as system:
        node = system.spawn(StoppingNode, name=ACTOR_NAME)
        calling = asyncio.create_task(call_flow(ENDPOINT, CALL, Access()))
        await node.wait_stopped()
        system.spawn(StoppingNode, name=ACTOR_NAME)
        with pytest.raises(NodeNotReached):
            await calling
    assert len(calls) == 1

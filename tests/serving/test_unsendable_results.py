"""A result that cannot be encoded counts once, as a failure."""

import pytest
from holon_transports import CodecError

from holon_actors.integrations.grpc import GrpcCallError, GrpcClient, GrpcServer
from holon_actors.mesh import MeshNode, Router, StaticDiscovery

pytestmark = pytest.mark.system


def in_thread(number: int):
    return object()


async def at_once(number: int):
    return object()


@pytest.mark.parametrize("key", [None, "k"])
async def test_a_grpc_call_counts_as_failed(key):
    async with GrpcServer(flows=[at_once]) as server, GrpcClient(server.address) as client:
        with pytest.raises(GrpcCallError):
            await client.call("at_once", 1, idempotency_key=key)

        assert server.statistics["at_once"].calls == {"failed": 1}


@pytest.mark.parametrize("function", [in_thread, at_once])
async def test_a_call_on_the_mesh_counts_as_failed(function):
    async with (
        MeshNode("node", flows={"it": function}, port=0) as node,
        Router(discovery=StaticDiscovery([node.endpoint])) as router,
    ):
        with pytest.raises(CodecError):
            await router.call("it", 1)

        assert node.statistics["it"].calls == {"failed": 1}

"""Which calls of the mesh share an idempotency key."""

from __future__ import annotations

import pytest

from holon_actors import as_caller, flow
from holon_actors.mesh import MeshNode, Router, StaticDiscovery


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

"""What a router learns of a node from a stream."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

from holon_actors import flow
from holon_actors.mesh import Router, StaticDiscovery
from holon_actors.testing import Simulation
from tests.mesh.two_hops import serve


@flow
async def slowly(_: Any) -> AsyncIterator[int]:
    yield 1
    await asyncio.sleep(20.0)
    yield 2


def test_a_stream_is_as_fast_as_its_first_item() -> None:
    async def scenario(sim: Simulation) -> None:
        await serve(sim, "node", {"slowly": slowly})
        discovery = StaticDiscovery(["sim://node"])
        async with Router(discovery=discovery, system=sim.node("client")) as router:
            began = router.system.clock()
            assert [item async for item in router.stream("slowly")] == [1, 2]
            assert router.system.clock() - began >= 20.0
            service = router._table.service("slowly", None, router.system.clock())
            assert service is not None
            (member,) = service.balancer._members.values()
            assert 0 < member.latency._value_s < 1.0

    Simulation(1).run(scenario)

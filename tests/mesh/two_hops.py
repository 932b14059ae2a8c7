"""A service that fails, called by a flow of another service: how many calls does it see?"""

from __future__ import annotations

import asyncio
from typing import Any

from holon_actors import flow
from holon_actors.mesh import (
    MeshNode,
    NoHealthyEndpoint,
    Router,
    ServiceOverloaded,
    StaticDiscovery,
    call,
)
from holon_actors.testing import Simulation
from tests.mesh.scripted import Script, run

__all__ = ["calls_seen", "serve"]

_CALLERS = 20


async def serve(sim: Simulation, name: str, flows: dict[str, Any], *below: str) -> None:
    """Start a node whose flows can call those of other nodes."""
    discovery = StaticDiscovery([f"sim://{each}" for each in below])
    await MeshNode(name, system=sim.node(name), flows=flows, discovery=discovery).start()


def calls_seen(script: Script, calls: int) -> int:
    """Return how many calls three nodes get that answer all of them as `script` does, if a flow
    that calls them is called that often.
    """

    @flow(idempotent=True)
    async def above() -> None:
        await call("work")

    async def call_on(router: Router) -> None:
        for _ in range(calls // _CALLERS):
            try:
                await router.call("above")
            except (ServiceOverloaded, NoHealthyEndpoint) as error:
                assert error.service == "work"  # noqa: PT017  # the error of the service below
            else:
                raise AssertionError("the service has not failed")

    async def scenario(sim: Simulation, _: Router) -> None:
        await serve(sim, "middle", {"above": above}, *"abc")
        discovery = StaticDiscovery(["sim://middle"])
        router = Router(discovery=discovery, system=sim.node("top"))
        async with router, asyncio.TaskGroup() as callers:
            for _ in range(_CALLERS):
                callers.create_task(call_on(router))

    return len(run(dict.fromkeys("abc", script), scenario))

"""The gateway of the manual of 0.13.0, which is a member of the cluster. Users have copied it."""

import os
from collections.abc import AsyncIterator

from counters import Counter

from holon_actors import ActorSystem, Curve, flow, needs, resource


@resource
async def member() -> AsyncIterator[ActorSystem]:
    seeds = [seed.strip() for seed in os.environ["GATEWAY_SEEDS"].split(",")]
    async with ActorSystem(
        "gateway",
        bind=os.environ["GATEWAY_BIND"],
        advertise=os.environ["GATEWAY_ADVERTISE"],
        security=Curve(os.environ["GATEWAY_KEY"], authorized=os.environ["GATEWAY_AUTHORIZED"]),
    ) as system:
        await system.cluster.join(seeds, timeout=60, voter=False)
        yield system


@flow
async def count(key: str, *, system: ActorSystem = needs(member)) -> int:
    """Add one to the counter of a key, and return its total."""
    total: int = await system.cluster.ref(Counter, key).ask(Counter.add(1))
    return total

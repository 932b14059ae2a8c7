"""The `shop` service, which calls `prices`."""

import asyncio

from holon_actors import flow, mesh


@flow(idempotent=True)
async def total(items: list[str]) -> float:
    return sum(await asyncio.gather(*(mesh.call("price", item) for item in items)))

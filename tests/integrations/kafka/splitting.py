"""A flow for `holon consume --split`."""

import asyncio

from holon_actors import flow


@flow
async def parts(order: int) -> list[tuple[int, int]]:
    await asyncio.sleep(0.02)
    return [(order, part) for part in range(order % 4)]


def order_of(part: tuple[int, int]) -> str:
    order, _ = part
    return str(order)

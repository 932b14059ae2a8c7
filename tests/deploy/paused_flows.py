"""A job that pauses, and an entity."""

import asyncio
from dataclasses import dataclass

from holon_actors import flow
from holon_actors.durable import Entity


@flow(durable=True)
async def pauses() -> None:
    await asyncio.to_thread(print)  # it is no step


@dataclass
class Nothing:
    pass


class Idle(Entity[Nothing]):
    pass

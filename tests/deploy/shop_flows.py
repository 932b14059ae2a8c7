"""Flows that the commands in these tests serve."""

from __future__ import annotations

from typing import Any

from holon_actors import flow, mesh
from holon_actors.actors import Actor
from holon_actors.mesh.node_actor import current_node


class Fragile(Actor):
    """Fails at each message, and is restarted."""

    def receive(self, message: Any, sender: Any) -> None:
        raise RuntimeError("on purpose")


@flow
async def double(number: int) -> int:
    return 2 * number


@flow
async def relay(service: str) -> Any:
    """Call a flow through the mesh."""
    return await mesh.call(service, 21)


@flow
async def restart_an_actor(number: int) -> int:
    node: Any = current_node.get()
    node.system.spawn(Fragile).tell(number)
    return number

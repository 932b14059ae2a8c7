"""Several servers of the same flows in one process, with one engine and one drain."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from typing import Any, Protocol

from holon_actors.mesh import MeshNode
from holon_actors.runtime import Engine
from holon_actors.serving import FlowStatistics
from holon_actors.serving.lifecycle import DRAIN_S, Lifecycle
from holon_actors.serving.metrics import metrics_text, systems_of

__all__ = ["ServerGroup", "WayIn"]


class WayIn(AbstractAsyncContextManager[Any], Protocol):
    """A server of one protocol."""

    @property
    def ready(self) -> bool: ...

    @property
    def statistics(self) -> Mapping[str, FlowStatistics]: ...

    async def drain(self, timeout: float) -> int: ...


class ServerGroup(Lifecycle):
    """Starts all servers, or none. The engine outlives them."""

    def __init__(self, engine: Engine, ways: Mapping[str, WayIn]) -> None:
        self._engine = engine
        self._by_protocol = ways
        self._ways = tuple(ways.values())
        self._stack = AsyncExitStack()

    @property
    def addresses(self) -> dict[str, str]:
        """Where each protocol is spoken."""
        return {name: _address_of(way) for name, way in self._by_protocol.items()}

    @property
    def ready(self) -> bool:
        """True while all servers take calls."""
        return all(way.ready for way in self._ways)

    def metrics(self) -> str:
        """Return the counts of all servers together, as Prometheus text."""
        names = sorted({name for way in self._ways for name in way.statistics})
        return metrics_text(
            {
                name: FlowStatistics.total(
                    way.statistics[name] for way in self._ways if name in way.statistics
                )
                for name in names
            },
            systems_of(self),
        )

    async def drain(self, timeout: float = DRAIN_S) -> int:
        """Take no new calls anywhere, and wait for those under way. Returns the number of calls
        that had to be cancelled.
        """
        return sum(await asyncio.gather(*(way.drain(timeout) for way in self._ways)))

    async def start(self) -> None:
        """Start the engine, and then the servers."""
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(self._engine)
            for way in self._ways:
                await stack.enter_async_context(way)
            self._stack = stack.pop_all()

    async def stop(self) -> None:
        """End the servers, and then the engine."""
        await self._stack.aclose()


def _address_of(way: Any) -> str:
    address: str = way.endpoint if isinstance(way, MeshNode) else way.address
    return address

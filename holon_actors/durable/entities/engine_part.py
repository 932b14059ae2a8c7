"""The part of a `DurableEngine` that hosts entities and calls them.

The *host* keeps entities in memory and runs their handlers. A *router* delivers the asks and sends
of one event loop. Both are imported on first use, as a client of jobs needs neither.

An engine's *lease* is the row that shows other engines that it is alive, and what it hosts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from holon_actors.durable.client import JobStore
from holon_actors.durable.entities.entity import Entity
from holon_actors.durable.entities.refs import EntityEngine
from holon_actors.durable.entities.sends import RecentSends
from holon_actors.typed_values.setting_checks import check_integer

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.durable.entities.owner.host import EntityHost
    from holon_actors.durable.entities.router import Router
    from holon_actors.durable.host import JobRunner


class Entities:
    """An engine's entity classes, its entity host once it runs, and a router per event loop."""

    def __init__(
        self, engine: EntityEngine, classes: Iterable[type[Entity[Any]]], max_active: int
    ) -> None:
        self.types = {}
        if classes != ():
            from holon_actors.durable.entities.owner.host import types_of  # noqa: PLC0415

            self.types = types_of(classes)
        self.host: EntityHost | None = None
        self.host_router: Router | None = None  # on the event loop of the running engine
        self._engine = engine
        check_integer("DurableEngine(max_active)", max_active, 1)
        self._max_active = max_active
        self._sends = RecentSends()

    @property
    def router(self) -> Router:
        """The router of the running event loop."""
        return self._router_of(self._engine._jobs)

    def _router_of(self, jobs: JobStore) -> Router:
        router: Router | None = jobs.router
        if router is None:
            from holon_actors.durable.entities.router import Router  # noqa: PLC0415

            router = jobs.router = Router(self._engine, jobs.connection, self._sends, self.types)
        return router

    async def start(self, runner: JobRunner, jobs: JobStore, system: ActorSystem) -> None:
        """Host the entities, if there are any. Call this before the lease is written."""
        if self.types:
            from holon_actors.durable.entities.owner.host import EntityHost  # noqa: PLC0415
            from holon_actors.durable.entities.owner.turn_services import (  # noqa: PLC0415
                TurnServices,
            )

            turn_services = TurnServices(
                owner=self._engine,
                types=self.types,
                connection=runner.connection,
                common_resources=runner.engine._workload.common_resources,
                name_of_flow=runner.registry.name_of,
            )
            self.host = EntityHost(runner, turn_services, self._max_active)
            self.host_router = self._router_of(jobs)
            self.host_router.host = self.host
            runner.periodic_tasks += self.host.make_periodic_tasks()
            await self.host.start(system)

    async def drain(self, runner: JobRunner, timeout_s: float | None) -> None:
        """Release the jobs and the entities of an engine."""
        if self.host is None:
            await runner.drain(timeout_s)
        elif self.host.drain.has_successors:
            await asyncio.gather(runner.drain(timeout_s), self.host.drain.run(timeout_s))
        else:
            # No other host can take the entities, and the steps in flight may still need them.
            started = runner.connection.local_time()
            await runner.drain(timeout_s)
            took_s = runner.connection.local_time() - started
            left_s = None if timeout_s is None else timeout_s - took_s
            await self.host.drain.run(left_s)

    async def close(self) -> None:
        """Close the router of the running event loop, if it has one."""
        router = self._engine._jobs.router
        if router is not None:
            await router.close()

    def abort(self) -> None:
        """Stop hosting at once."""
        if self.host is not None:
            self.host.abort()
        if self.host_router is not None:
            self.host_router.host = None
            self.host_router = None

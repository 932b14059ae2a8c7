"""A worker: runs the tasks of coordinators."""

from __future__ import annotations

import math
import os
import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from holon_actors.actors import ActorRef, ActorSystem
from holon_actors.actors.remote.endpoints import endpoint_url
from holon_actors.distributed.messages import WorkerLeaving
from holon_actors.distributed.peer_link import checked_urls, is_protected
from holon_actors.distributed.worker.worker_actor import (
    ACTOR_NAME,
    FlowsChanged,
    Leave,
    WorkerActor,
)
from holon_actors.errors import ConfigError
from holon_actors.runtime import Engine
from holon_actors.serving import Catalog
from holon_actors.serving.catalog import Flows, ServedFlow
from holon_actors.serving.last_notice import give_last_notice
from holon_actors.serving.lifecycle import FlowHost, flow_server
from holon_actors.util.cgroups import available_cores

if TYPE_CHECKING:
    from holon_transports.security import Curve

__all__ = ["Worker"]

_QUEUED_PER_SLOT = 80  # a coordinator sends up to 64 short batches ahead for each slot


class Worker(FlowHost):
    """Runs flows for coordinators, within `async with Worker(...)`.

    - `flows`: the flows that the worker may run, as a mapping from names or as a list. It runs
      nothing else.
    - `bind`: the address at which coordinators reach the worker. Or `join`: the addresses of
      coordinators that the worker connects to.
    - `max_concurrency`: the number of concurrent tasks; by default that of `engine`, or else the
      number of cores.
    - `engine`: runs the flows. By default the worker creates one.
    - `name`: identifies the worker in errors and reports; by default host and process.
    - `advertise`, `security`, `insecure`, `heartbeat`: as for `ActorSystem`.
    - `system`: an actor system to use. By default the worker creates one.
    """

    def __init__(
        self,
        *,
        flows: Flows,
        bind: str | None = None,
        join: Sequence[str] = (),
        max_concurrency: int | None = None,
        engine: Engine | None = None,
        name: str | None = None,
        advertise: str | None = None,
        security: Curve | None = None,
        insecure: bool = False,
        heartbeat: float = 1.0,
        system: ActorSystem | None = None,
    ) -> None:
        if bind is None and not join and system is None:
            raise ConfigError(
                "Worker(...): pass bind= to listen for coordinators, or join= to connect to them"
            )
        slots = max_concurrency or _slots_of(engine)
        self.name = name or f"{socket.gethostname()}-{os.getpid()}"
        self._catalog = Catalog(flows)
        self._slots = slots
        self._join = checked_urls(join, protected=is_protected(system, security, insecure))
        self._engine = engine or Engine(max_concurrency=slots, queue_size=_QUEUED_PER_SLOT * slots)
        self._use_system(
            system,
            "worker",
            bind=bind,
            advertise=advertise,
            security=security,
            insecure=insecure,
            heartbeat=heartbeat,
        )
        self._actor: ActorRef[Any] | None = None

    @property
    def endpoint(self) -> str | None:
        """The address at which coordinators reach the worker, or None if it connects to them."""
        return None if self.system.endpoint is None else endpoint_url(self.system.endpoint)

    async def start(self) -> None:
        """Start accepting tasks. Raises `EndpointInUse` if `bind` is taken."""
        try:
            await self._start()
        except BaseException:
            await self.stop()
            raise

    async def _start(self) -> None:
        await self._start_engine(served.flow for served in self._catalog)
        server = flow_server(
            self._catalog,
            self._engine,
            self.system.loop,
            rng=self.system.rng,
            keeps_keys=False,
            timeout=math.inf,
        )
        self._actor = self.system.spawn(
            WorkerActor, server, self.name, self._slots, self._join, name=ACTOR_NAME
        )
        self._begin(server)

    def _on_flows_changed(self, added: Sequence[ServedFlow], removed: Sequence[ServedFlow]) -> None:
        self._tell(FlowsChanged())

    def _tell(self, message: Any) -> None:
        if self._actor is not None:
            self._actor.tell(message)

    async def _tell_end(self) -> None:
        self._tell(Leave())

    async def stop(self) -> None:
        """Drain, and stop the worker."""
        try:
            await self.drain()
            if self._actor is not None:
                await give_last_notice(self._actor, WorkerLeaving())
        finally:
            try:
                await self._end_engine()
            finally:
                await self._release_system(self._actor)


def _slots_of(engine: Engine | None) -> int:
    return max(1, int(available_cores())) if engine is None else engine.max_concurrency

"""`CoordinatorClient`, for programs that use coordinators which run in other processes.

Its methods for jobs come from `JobApi`. This module only adds the actor system and the connection.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from holon_actors.actors import ActorSystem
from holon_actors.actors.kernel.component import Component
from holon_actors.distributed.client.api import JobApi
from holon_actors.distributed.client.client_actor import ClientActor, Contact
from holon_actors.distributed.client.input_check import check_wait
from holon_actors.distributed.peer_link import checked_urls, is_protected
from holon_actors.serving.lifecycle import Startable, SystemUser

if TYPE_CHECKING:
    from holon_transports.security import Curve


class CoordinatorClient(SystemUser, Startable, JobApi):
    """Sends jobs to a coordinator in another process, with the same methods as `Coordinator`.

    `coordinators` lists the coordinators' addresses; one reachable coordinator is enough to find
    the leader. `security`, `insecure`, `heartbeat` and `name` are as for `ActorSystem`. `system` is
    an existing actor system to use; by default the client creates its own. `wait_for_workers` is
    the default of that option for this client's jobs.
    """

    def __init__(
        self,
        coordinators: Sequence[str],
        *,
        security: Curve | None = None,
        insecure: bool = False,
        heartbeat: float = 1.0,
        name: str = "client",
        system: ActorSystem | None = None,
        wait_for_workers: float | None = None,
    ) -> None:
        self._wait_for_workers_s = check_wait(wait_for_workers)
        protected = is_protected(system, security, insecure)
        self._urls = checked_urls(coordinators, protected=protected)
        self._use_system(system, name, security=security, insecure=insecure, heartbeat=heartbeat)
        self._actor: Component | None = None
        self._contact = Contact(self.system)

    async def start(self) -> None:
        """Start connecting to the coordinators."""
        self._actor = Component(self.system, ClientActor, self._contact, self._urls, replace=True)

    async def stop(self) -> None:
        """Close the connections. Jobs that are not durable are cancelled."""
        self._contact.stop()
        await self._release_system(self._actor)

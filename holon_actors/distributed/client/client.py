"""A client of coordinators that run elsewhere."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from holon_actors.actors import ActorRef, ActorSystem
from holon_actors.distributed.client.api import JobApi
from holon_actors.distributed.client.client_actor import ClientActor, Contact
from holon_actors.distributed.peer_link import checked_urls, is_protected
from holon_actors.serving.lifecycle import Startable

if TYPE_CHECKING:
    from holon_transports.security import Curve

__all__ = ["CoordinatorClient"]


class CoordinatorClient(Startable, JobApi):
    """Runs flows on the workers of a cluster, with the verbs of `Coordinator`.

    `coordinators` are their addresses; one that lives is enough to find the one that leads.
    `security`, `insecure`, `heartbeat` and `name` are as for `ActorSystem`. `system` is one to use
    instead of one of the client's own.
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
    ) -> None:
        protected = is_protected(system, security, insecure)
        self._urls = checked_urls(coordinators, protected=protected)
        self._own_system = system is None
        self.system = system or ActorSystem(
            name, security=security, insecure=insecure, heartbeat=heartbeat
        )
        self._actor: ActorRef[Any] | None = None
        self._contact = Contact(lambda: self.system.rng)

    async def start(self) -> None:
        """Look for the coordinators."""
        self._actor = self.system.spawn(ClientActor, self._contact, self._urls, None)

    async def stop(self) -> None:
        """End the links. Jobs that are not durable end too."""
        self._contact.stop()
        if self._own_system:
            await self.system.shutdown()
        elif self._actor is not None:
            self._actor.stop()

"""The system that a dashboard shows, seen through its `/system/admin` actor."""

from __future__ import annotations

from typing import Any, Protocol

from holon_actors.actors import ActorSystem
from holon_actors.actors.admin import LoopBlocked, Refused
from holon_actors.actors.admin.install import admin_of
from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named

__all__ = ["OwnSystem", "RequestRefused", "Source"]

_TIMEOUT_S = 5.0


@wire_named("holon_actors.viz.dashboard.source.RequestRefused")
class RequestRefused(HolonError):
    """The system has refused a request; the text says why."""


class Source(Protocol):
    """A connection to a system. `holon dashboard` has one to another process."""

    @property
    def blocked(self) -> LoopBlocked | None:
        """What blocks the event loop of the system, if the last answer came from outside of it."""
        ...

    async def ask(self, request: Any, timeout_s: float | None = None) -> Any:
        """Send a request of the admin protocol and return its answer. Raises `HolonError`."""
        ...


class OwnSystem:
    """A system of this process."""

    blocked = None  # then this process cannot look, either

    def __init__(self, system: ActorSystem) -> None:
        """Raises `ConfigError` if the system lets nobody attach."""
        self._admin = admin_of(system)

    async def ask(self, request: Any, timeout_s: float | None = None) -> Any:
        """Ask the admin actor. Raises `RequestRefused`, and the errors of an ask."""
        answer = await self._admin.ask(request, timeout_s or _TIMEOUT_S)
        if isinstance(answer, Refused):
            raise RequestRefused(answer.text)
        return answer

"""How the views of the page get their data.

Each module in `MODULES` offers an `Api` of JSON routes. The routes read from what the dashboard is
`Shown`: a store, and a `Source` for each actor system, which talks to its `/system/admin` actor.

The *page* is the dashboard in a browser, and a *view* is one of its screens, such as Flows. A
*store* is the database of durable jobs. A request *may control* if it has a valid token.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from typing import TYPE_CHECKING, Any, Protocol

from holon_actors.actors import ActorSystem
from holon_actors.actors.admin import LoopBlocked, Refused
from holon_actors.actors.admin.install import admin_of
from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named

if TYPE_CHECKING:
    from holon_actors.storage.store import Store


_TIMEOUT_S = 5.0

# Each has a function `api(shown: Shown) -> Api | None`, which returns None if it does not apply.
MODULES: list[str] = [
    "holon_actors.viz.dashboard.call_routes",
    "holon_actors.viz.dashboard.cluster_api",
    "holon_actors.viz.dashboard.store_views",
]


@wire_named("holon_actors.viz.dashboard.source.RequestRefused")
class RequestRefused(HolonError):
    """The system has rejected a request; the message has the reason."""


class Source(Protocol):
    """A connection to a system. `holon dashboard` has one to another process."""

    @property
    def blocked(self) -> LoopBlocked | None:
        """What blocks the event loop of the system, if the last reply came from outside of it."""
        ...

    async def ask(self, request: Any, timeout_s: float | None = None) -> Any:
        """Send a request of the admin protocol and return its reply. Raises `HolonError`."""
        ...


class OwnSystem:
    """A system of this process."""

    blocked = None  # If the loop of this process is blocked, the dashboard cannot run either.

    def __init__(self, system: ActorSystem) -> None:
        """Raises `ConfigError` if the system lets no client attach."""
        self._admin = admin_of(system)

    async def ask(self, request: Any, timeout_s: float | None = None) -> Any:
        """Ask the admin actor. Raises `RequestRefused`, and the errors of an ask."""
        reply = await self._admin.ask(request, timeout_s or _TIMEOUT_S)
        if isinstance(reply, Refused):
            raise RequestRefused(reply.text)
        return reply


@dataclass(frozen=True, slots=True)
class Shown:
    """What a dashboard shows. `sources` has the processes by name, and may change at any time."""

    sources: Mapping[str, Source]
    store: Store | None = None


@dataclass(frozen=True, slots=True)
class Request:
    """A request of a page. Users' data may be in the response only if it `may_control`."""

    query: Mapping[str, str] = field(default_factory=dict)
    body: Mapping[str, Any] = field(default_factory=dict)
    may_control: bool = False


@dataclass(frozen=True, slots=True)
class Route:
    """`GET /api/NAME`, or with `control`, `POST /api/NAME`, which requires a token.

    `respond` returns the types of JSON. If it raises `HolonError` or `ValueError`, the page gets
    `{"error": text}`.
    """

    name: str
    respond: Callable[[Request], Awaitable[Any]]
    control: bool = False


@dataclass(frozen=True, slots=True)
class Api:
    """The routes of a module. `facts` returns what the page needs on every view, such as which
    views apply and what needs attention; open pages ask for it every two seconds.
    """

    routes: Sequence[Route]
    facts: Callable[[], Awaitable[Mapping[str, Any]]] | None = None
    stop: Callable[[], Awaitable[None]] | None = None  # called when the dashboard stops


def apis_of(shown: Shown) -> list[Api]:
    """Return the routes of all modules that apply."""
    apis = [import_module(module).api(shown) for module in MODULES]
    return [api for api in apis if api is not None]

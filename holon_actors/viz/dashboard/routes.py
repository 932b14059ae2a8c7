"""How the views of the page get their data.

Each module in `MODULES` offers an `Api` of JSON routes. The routes read from what the dashboard is
`Shown`: a store, and a `SystemSource` for each actor system, which talks to its `/system/admin`
actor.

The *page* is the dashboard in a browser, and a *view* is one of its screens, such as Flows. A
*store* is the database of durable jobs. A request *may control* if it has a valid token, or
if the `authorize` of a `dashboard_app` says so.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from typing import TYPE_CHECKING, Any, Protocol

from holon_actors.actors import ActorSystem
from holon_actors.actors.admin import LoopBlocked, Refused
from holon_actors.actors.admin.install import admin_of
from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named
from holon_actors.viz.dashboard.visitors import hide_values

if TYPE_CHECKING:
    from holon_actors.storage.store import Store


_TIMEOUT_S = 5.0
_WAIT_S = 0.5  # A page waits so long for fresh facts.
_STALE_S = 10.0  # Facts are outdated if the next ones take longer than this.
_Read = Callable[[], Awaitable[Mapping[str, Any]]]  # the function `facts` of an `Api`

BODY_MAX = 1_000_000  # The most bytes in the body of a request.

# Each has a function `api(shown: Shown) -> Api | None`, which returns None if it does not apply.
MODULES: list[str] = [
    "holon_actors.viz.dashboard.call_routes",
    "holon_actors.viz.dashboard.cluster_api",
    "holon_actors.viz.dashboard.keyed_api",
    "holon_actors.viz.dashboard.store_views",
]


@wire_named("holon_actors.viz.dashboard.source.RequestRefused")
class RequestRefused(HolonError):
    """The system has rejected a request; the message has the reason."""


class SystemSource(Protocol):
    """A connection to a system. `holon dashboard` has one to another process."""

    @property
    def blocked(self) -> LoopBlocked | None:
        """What blocks the event loop of the system, if the last reply came from outside of it."""
        ...

    async def ask(self, request: Any, timeout_s: float | None = None) -> Any:
        """Send a request of the admin protocol and return its reply. Raises `HolonError`."""
        ...


class KeyHosts(SystemSource, Protocol):
    """A connection to whichever host of keyed actors responds."""

    def note_hosts(self, names_by_address: Mapping[str, str]) -> None:
        """Note the hosts of the last survey, which may be asked in place of a lost system."""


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
    """What a dashboard shows. `sources` has the processes by name, and may change at any time.

    `key_hosts` is asked only for keys, and only if none of the processes can tell.
    """

    sources: Mapping[str, SystemSource]
    store: Store | None = None
    key_hosts: KeyHosts | None = None


@dataclass(frozen=True, slots=True)
class Request:
    """A request of a page. Users' data may be in the response only if it `may_control`."""

    query: Mapping[str, str] = field(default_factory=dict)
    body: Mapping[str, Any] = field(default_factory=dict)
    may_control: bool = False


@dataclass(frozen=True, slots=True)
class ApiRoute:
    """`GET /api/NAME`, or with `control`, `POST /api/NAME`, which requires a token.

    `respond` returns the types of JSON. If it raises `HolonError` or `ValueError`, the page gets
    `{"error": text}`.
    """

    name: str
    respond: Callable[[Request], Awaitable[Any]]
    control: bool = False

    async def serve(
        self, query: Mapping[str, str], body: bytes, *, may_control: bool
    ) -> tuple[int, Any]:
        """Return the status and the JSON data for a request that its server has admitted."""
        try:
            command = json.loads(body) if self.control else {}
        except ValueError, RecursionError:
            command = None
        if not isinstance(command, dict):
            return 400, {"error": "the body must be a JSON object"}
        try:
            data = await self.respond(Request(query, command, may_control))
        except (HolonError, ValueError) as error:
            # Browsers log any status from 400 on as an error of the page.
            data = {"error": str(error)}
        return 200, data if may_control else hide_values(data)


@dataclass(frozen=True, slots=True)
class Api:
    """The routes of a module. `facts` returns what the page needs on every view, such as which
    views apply and what needs attention; open pages ask for it every two seconds.
    """

    routes: Sequence[ApiRoute]
    facts: Callable[[], Awaitable[Mapping[str, Any]]] | None = None
    stop: Callable[[], Awaitable[None]] | None = None  # called when the dashboard stops


def apis_of(shown: Shown) -> list[Api]:
    """Return the routes of all modules that apply."""
    apis = [import_module(module).api(shown) for module in MODULES]
    return [api for api in apis if api is not None]


class Facts:
    """Collects what the page needs on every view from the `Api` of each module.

    A slow module does not delay the page, which then gets that module's previous facts.
    """

    def __init__(self, shown: Shown, apis: Sequence[Api]) -> None:
        self._shown = shown
        self._reads = [api.facts for api in apis if api.facts is not None]
        self._stops = [api.stop for api in apis if api.stop is not None]
        self._running: dict[_Read, asyncio.Task[None]] = {}
        self._latest: dict[_Read, Mapping[str, Any]] = {}
        self._errors: dict[_Read, str] = {}
        self._began_at: dict[_Read, float] = {}

    async def read(self, request: Request) -> dict[str, Any]:
        """Return the facts. `complete` is false until every module has responded once."""
        now = asyncio.get_running_loop().time()
        for read in self._reads:
            if read not in self._running or self._running[read].done():
                self._running[read] = asyncio.create_task(self._update(read))
                self._began_at[read] = now
        if self._running:
            await asyncio.wait(self._running.values(), timeout=_WAIT_S)
        of_modules: dict[str, Any] = {}
        for facts in self._latest.values():
            of_modules.update(facts)
        errors = list(self._errors.values())
        waited_s = now - min(self._began_at.values(), default=now)
        if waited_s > _STALE_S:
            errors.append(f"A process or the store has not responded for {waited_s:.0f} s.")
        return {
            **of_modules,
            "may_control": request.may_control,
            "system": bool(self._shown.sources),
            "store": self._shown.store is not None,
            "processes": list(self._shown.sources),
            "complete": len(self._latest) == len(self._reads),
            "errors": errors,
        }

    async def _update(self, read: _Read) -> None:
        try:
            self._latest[read] = await read()
        except HolonError as error:
            self._latest.setdefault(read, {})
            self._errors[read] = str(error)
        else:
            self._errors.pop(read, None)

    async def stop(self) -> None:
        """Cancel the reads that are in flight."""
        for task in self._running.values():
            task.cancel()
        await asyncio.gather(*self._running.values(), return_exceptions=True)
        for stop in self._stops:
            await stop()

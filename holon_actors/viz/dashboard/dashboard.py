"""`Dashboard`: a page that shows a running system.

This module has the settings and the life cycle, and `server` handles the requests. The dashboard
reads each actor system through a `SystemSource`, which is a connection to it, and reads durable
jobs from a *store*, which is their database.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, cast

from holon_transports import EndpointInUse

from holon_actors.actors import ActorSystem
from holon_actors.actors.admin import GetSystemLog
from holon_actors.errors import ConfigError, HolonError, MissingExtra
from holon_actors.serving.bearer_tokens import BearerTokens
from holon_actors.serving.lifecycle import DRAIN_S, DRAINING, STARTING, Lifecycle, check_first_start
from holon_actors.storage.addresses import store_at
from holon_actors.viz.dashboard.routes import KeyHosts, OwnSystem, Shown, SystemSource

if TYPE_CHECKING:
    from aiohttp import web

    from holon_actors.storage.store import Store
    from holon_actors.viz.dashboard.server import PageServer


HOST = "127.0.0.1"
_LAST_S = 1.0  # The time that requests in flight get when the dashboard stops.

_log = logging.getLogger("holon_actors")


class Dashboard(Lifecycle):
    """Serves a live web page for an actor system, from `start` to `stop`, or within `async with
    Dashboard(system)`.

    The dashboard listens only on loopback, and costs nothing while no page is open. On Linux it
    responds only to its own user and root. Elsewhere it needs a token, and logs a link with one.

    - `system`: an `ActorSystem` of this process, or several by name. The page adds up their calls,
      and shows the actors of one at a time.
    - `store`: the address of a store, as for `DurableEngine`, whose jobs, schedules and keys
      are shown. It needs no `system` and no running engine, and is never created here.
    - `port`: 0 picks a free one, see `address`.
    - `tokens`: a user who has one of these tokens can stop actors and send messages from the page.
      Without tokens, the page is read-only.

    An embedded dashboard shares your event loop. While the loop is blocked, the page can only
    report that it gets no updates. `holon dashboard` runs in its own process, so it shows which
    actor is blocking the loop and at which line, even if you open the page after the loop has
    become blocked. An open page samples all actors once a second, or less often if sampling would
    take more than 5% of the time.

    The page has these limits:

    - A server, consumer or worker counts calls from its start. Any other `Engine` counts from its
      first failure, or from when a page is opened.
    - Each engine keeps up to 200 flows in memory. For each flow, it counts 100 causes of failure,
      and keeps 10 calls for each of the last 10, and the slowest calls of each minute. Up to 20
      calls a second of each flow are traced, with their first 200 spans: while a page is open, and
      for a minute after a served flow has failed. Other calls have a traceback and a total time.
    - Records and items that run as one batch each count with the batch's mean time.
    - It shows 4,000 characters of an input, and 2,000 of each value of a job's output.
    - Besides a coordinator's submitted jobs, it lists the last 100 failed and 100 other ones.
    - Counts of a store's jobs stop at 10,000. Among more than 2,000 matching jobs, a search by ID
      tests 400 at a time. Finished iterations of `flows.loop` are not shown.
    - If a system has more than 20,000 actors, the page shows only the first ones and those that
      have messages.
    - One command changes up to 100,000 jobs, the oldest first.
    - It counts the failures and the dead letters of the last 200 actors that had any.
    - Of several clusters with keyed actors, it shows the keys of the first.
    """

    def __init__(
        self,
        system: ActorSystem | SystemSource | Mapping[str, ActorSystem | SystemSource] | None = None,
        *,
        store: str | os.PathLike[str] | Store | None = None,
        port: int = 0,
        tokens: Collection[str] = (),
    ) -> None:
        if system is None and store is None:
            raise ConfigError("a dashboard needs a system, a store, or both")
        self._store = None if store is None else store_at(store, create=False)
        # The dashboard closes only a store that it has opened itself.
        self._own_store = None if self._store is store else self._store
        self.port = port
        self._system = system
        self._key_hosts: KeyHosts | None = None  # `holon dashboard` sets this: see `Shown`.
        self._tokens = BearerTokens(tokens)
        self._server: PageServer | None = None
        self._runner: web.AppRunner | None = None
        self._lifecycle_lock = asyncio.Lock()  # keeps `start` and `stop` from overlapping

    async def start(self) -> None:
        """Start listening. Raises `EndpointInUse`, an `OSError`, if the port is taken,
        `MissingExtra` without aiohttp, and `ConfigError` if the dashboard has already been
        started, the system has `attach=False`, or the store does not exist.
        """
        async with self._lifecycle_lock:
            await self._start()

    async def _start(self) -> None:
        check_first_start("the dashboard", has_started=self._runner is not None)
        try:
            from aiohttp import web  # noqa: PLC0415  # an extra
        except ImportError:
            raise MissingExtra("viz", "the dashboard") from None
        from holon_actors.viz.dashboard.server import PageServer  # noqa: PLC0415  # needs aiohttp

        await self._check_store()
        sources = _sources_of(self._system)
        for source in list(sources.values()):
            with suppress(HolonError):  # the system may be unreachable just now
                await source.ask(GetSystemLog())  # the system keeps log lines from this request on
        self._server = PageServer(Shown(sources, self._store, self._key_hosts), self._tokens)
        admission = self._server.admission
        application = self._server.application()
        self._runner = web.AppRunner(
            application, handler_cancellation=True, access_log=None, shutdown_timeout=_LAST_S
        )
        try:
            await self._runner.setup()
            await web.TCPSite(self._runner, HOST, self.port).start()
        except BaseException as error:
            await self._stop()
            if not isinstance(error, OSError):
                raise
            reason = os.strerror(error.errno) if error.errno else str(error)
            raise EndpointInUse(self.address, reason) from error
        self.port = self._runner.addresses[0][1]
        admission.note_address(HOST, self.port)
        if not admission.knows_users:
            link = f"{self.address}/?token={admission.access_token}"
            _log.warning("on this system the dashboard needs a token: open %s", link)

    async def _check_store(self) -> None:
        if self._own_store is None:
            return
        from holon_actors.viz.dashboard.store_views import check_store  # noqa: PLC0415  # slow

        try:
            await check_store(self._own_store)
        except BaseException:
            self._own_store.close()
            raise

    @property
    def address(self) -> str:
        """The URL of the page, such as "http://127.0.0.1:3400"."""
        return f"http://{HOST}:{self.port}"

    @property
    def store_name(self) -> str | None:
        """The address of the store, without a password."""
        return None if self._store is None else self._store.name

    @property
    def why_not_ready(self) -> str | None:
        """None while the page is served and its system is reachable, or else the reason."""
        if self._server is None:
            return STARTING if self._runner is None else DRAINING
        # Only a connection to another process has this attribute.
        reason: str | None = getattr(self._system, "why_unreachable", None)
        return reason

    def metrics(self) -> str:
        """Return the number of open pages as Prometheus text."""
        pages = 0 if self._server is None else self._server.open_pages
        return f"# TYPE holon_dashboard_pages gauge\nholon_dashboard_pages {pages}\n"

    async def drain(self, timeout: float = DRAIN_S) -> int:
        """Close the event streams of all open pages. Returns 0, because no work is lost."""
        if self._server is not None:
            server, self._server = self._server, None
            server.end()
            await server.facts.stop()
        return 0

    async def stop(self) -> None:
        """Stop serving the page."""
        async with self._lifecycle_lock:
            await self._stop()

    async def _stop(self) -> None:
        await self.drain()
        if self._runner is not None:
            await self._runner.cleanup()
        if self._own_store is not None:
            self._own_store.close()


def _sources_of(
    system: ActorSystem | SystemSource | Mapping[str, ActorSystem | SystemSource] | None,
) -> Mapping[str, SystemSource]:
    """Return the sources by name. A mapping of sources is not copied, so its owner may change
    it.
    """
    if system is None:
        return {}
    by_name = system if isinstance(system, Mapping) else {"main": system}
    if not any(isinstance(target, ActorSystem) for target in by_name.values()):
        return cast("Mapping[str, SystemSource]", by_name)
    return {name: _source_of(target) for name, target in by_name.items()}


def _source_of(target: ActorSystem | SystemSource) -> SystemSource:
    return OwnSystem(target) if isinstance(target, ActorSystem) else target

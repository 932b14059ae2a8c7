"""Serves flows over HTTP."""

from __future__ import annotations

import asyncio
import json
import logging
import os
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Mapping
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from holon_transports import EndpointInUse

from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.integrations.http.app import FlowApp, Route
from holon_actors.integrations.http.asgi_shell import asgi_app
from holon_actors.integrations.http.body_reading import Limits
from holon_actors.integrations.http.docs_page import POLICY, docs_page
from holon_actors.integrations.http.guards import with_access_log, with_cors, with_tokens
from holon_actors.integrations.http.messages import Request, Response
from holon_actors.integrations.http.openapi import openapi
from holon_actors.integrations.http.problems import problem
from holon_actors.runtime import Engine
from holon_actors.serving import (
    Catalog,
    IdempotencyStore,
    MemoryStore,
    json_encoding,
)
from holon_actors.serving.catalog import ServedFlow
from holon_actors.serving.lifecycle import (
    DRAIN_S,
    FlowServing,
    check_first_start,
    default_engine,
    flow_server,
)
from holon_actors.serving.shield import whole
from holon_actors.typed_values.setting_checks import check_seconds
from holon_actors.typed_values.units import parse_duration, parse_size

if TYPE_CHECKING:
    import ssl

    from aiohttp import web

__all__ = ["HttpServer"]

IDLE_S = 75.0  # of a connection between requests, or within the headers of one
LINGER_S = 2.0  # for the rest of a request that was refused, so that its sender reads why
SEND_S = 3.0  # for answers that are still being read once all flows have ended
_PAGES = ("/openapi.json", "/docs", "/metrics", "/healthz", "/readyz")


class HttpServer(FlowServing):
    """Serves flows at paths, from `start` to `stop`, or within `async with HttpServer(...)`.

    - `port`: 0 picks a free one, see `server.port`. `host` is loopback by default.
    - `flows`: a mapping from paths to flows, such as `{"/add": add}`, or a list of flows, each
      served at its name.
    - `engine`: runs the flows. By default the server creates one that runs 200 concurrently.
    - `max_body`: the maximum size of a request body, in bytes or as a string such as "1MB".
    - `max_timeout`: caps the timeout that a caller requests; seconds, or a string such as "10min".
    - `idempotency_store`: stores the responses of calls with a key; in memory by default.
    - `tls`: an `ssl.SSLContext`.
    - `tokens`: callers must send one of them as `Authorization: Bearer`.
    - `cors`: origins whose pages may call the flows, or "*".
    - `access_log`: log each request to `holon_actors.access`.
    - `drain_delay`: for how many seconds a draining server still accepts calls. `/readyz` already
      returns 503, which load balancers take a while to notice.

    `server.asgi` is the same server as an ASGI application, and `server.application()` as an
    aiohttp application. Neither needs `start`.
    """

    def __init__(
        self,
        *,
        flows: Mapping[str, Any] | list[Any],
        port: int = 0,
        host: str = "127.0.0.1",
        engine: Engine | None = None,
        max_body: int | str = "1MB",
        max_timeout: float | str = "10min",
        idempotency_store: IdempotencyStore | None = None,
        tls: ssl.SSLContext | None = None,
        tokens: Collection[str] = (),
        cors: Collection[str] = (),
        access_log: bool = False,
        drain_delay: float = 0.0,
        title: str = "Holon",
        version: str = "1",
    ) -> None:
        self.host = host
        self.port = port
        self._limits = Limits(parse_size(max_body, "max_body"))
        self._max_timeout_s = parse_duration(max_timeout, "max_timeout")
        self._catalog = Catalog()
        self._routes: dict[str, Route] = {}
        named = flows.items() if isinstance(flows, Mapping) else ((None, each) for each in flows)
        for path, each in named:
            self._add(path, each)
        self._given_engine = engine
        self._engine = engine or default_engine()
        self._store = idempotency_store
        self._memory: MemoryStore | None = None
        check_seconds("drain_delay", drain_delay)
        self._drain_delay_s = drain_delay
        self._tls = tls
        self._app: FlowApp | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._starting = asyncio.Lock()  # held while the engine starts
        self._changing = asyncio.Lock()  # held by `start` and `stop`
        self._keeper: AsyncGenerator[None, None] | None = None
        self._runner: web.BaseRunner | None = None
        document = openapi(title, version, self._routes.values(), has_tokens=bool(tokens))
        html = {"Content-Type": "text/html; charset=utf-8", "Content-Security-Policy": POLICY}
        self._pages = {
            "/openapi.json": ({"Content-Type": "application/json"}, json.dumps(document).encode()),
            "/docs": (html, docs_page(title, document).encode()),
        }
        self.answer: Callable[[Request], Awaitable[Response]] = self._answer
        if tokens:
            self.answer = with_tokens(self.answer, tokens)
        if cors:
            self.answer = with_cors(self.answer, cors)
        if access_log:
            self.answer = with_access_log(self.answer)
        self.asgi: Callable[..., Awaitable[None]] = asgi_app(self.answer, self._limits, self._rest)

    def _add(self, path: str | None, each: Any) -> None:
        name = None
        if path is not None:
            name = path.strip("/") or None  # at the root it keeps its own
        served = self._catalog.add(name, each)
        at = f"/{served.name}" if path is None else "/" + path.lstrip("/")
        before = self._routes.get(at)
        if before is not None:  # another version of a flow, and the last one is the usual one
            if path is not None or before.served.version is None or served.version is None:
                raise ConfigError(f"two flows at {at}: give each a path, or a version")
            self._add_version(at, before.served)
        self._routes[at] = Route.to(at, served)
        if before is not None:
            self._add_version(at, served)

    def _add_version(self, path: str, served: ServedFlow) -> None:
        at = f"{path}@{served.version}"
        self._routes[at] = Route.to(at, served)

    # --- requests ---

    async def _answer(self, request: Request) -> Response:
        """Return the response to a request, whichever server has received it."""
        app = self._app
        if app is None or asyncio.get_running_loop() is not self._loop:
            app = await self._prepare()
        path = request.path
        if path in _PAGES and not self._has_flow(request):
            response = self._page(request)
        else:
            response = await app.answer(request)
        if not self.ready:
            response.headers["Connection"] = "close"  # the next request is for another server
        return response

    def _has_flow(self, request: Request) -> bool:
        """Return whether a flow at the path of a page takes the request."""
        route = self._routes.get(request.path)
        return route is not None and request.method in route.methods

    def _page(self, request: Request) -> Response:
        path = request.path
        if request.method not in ("GET", "HEAD"):
            allowed = {"Allow": "GET, HEAD, OPTIONS"}
            if request.method == "OPTIONS":
                return Response(status=204, headers=allowed)
            return problem(405, f"{path} accepts GET, not {request.method}", headers=allowed)
        if path in self._pages:
            headers, body = self._pages[path]
            if path == "/openapi.json" and request.prefix.strip("/"):
                servers = [{"url": quote(request.prefix.rstrip("/"), errors="replace")}]
                body = json.dumps(json.loads(body) | {"servers": servers}).encode()
            return Response(status=200, headers=dict(headers), body=body)
        if path == "/metrics":
            text = self.metrics()
            kind = "text/plain; version=0.0.4; charset=utf-8"
            return Response(status=200, headers={"Content-Type": kind}, body=text.encode())
        if path == "/readyz" and not self.ready:
            return problem(503, "the server is shutting down", kind="draining")
        return Response(status=200, headers={"Content-Type": "text/plain"}, body=b"ok\n")

    async def _prepare(self) -> FlowApp:
        """Start the engine, once."""
        self._follow_loop()
        async with self._starting:
            if self._app is not None:
                return self._app
            await self._start_engine(served.flow for served in self._catalog)
            if self._given_engine is None and self._runner is None:
                self._keeper = _ending_with_loop(self._engine)
                await anext(self._keeper)
            return self._open()

    def _open(self) -> FlowApp:
        """Answer calls from now on."""
        self._memory = self._memory or MemoryStore(_loop_time)
        loop, store = asyncio.get_running_loop(), self._store or self._memory
        server = flow_server(
            self._catalog, self._engine, loop, store=store, encoding=json_encoding, external=True
        )
        self._begin(server)
        self._app = FlowApp(server, self._routes, timeout_max=self._max_timeout_s)
        return self._app

    def _follow_loop(self) -> None:
        """Begin, or begin anew: test clients have an event loop for each request."""
        loop = asyncio.get_running_loop()
        if self._loop is not None and (self._loop is loop or not self._loop.is_closed()):
            return
        if self._given_engine is None and self._engine.state != "new":
            self._engine = default_engine()
        self._started_engine = False
        self._keeper = None
        self._loop = loop
        self._starting = asyncio.Lock()
        self._app = None

    # --- life ---

    def application(self) -> web.Application:
        """Return an aiohttp application, to run or to mount in another one with `add_subapp`. The
        server stops when the application does.
        """
        handler = self._handler(is_routed=True)
        from aiohttp import web  # noqa: PLC0415  # an extra

        async def drain(_: web.Application) -> None:
            await self.drain()

        async def end(_: web.Application) -> None:
            await self.stop()

        application = web.Application(client_max_size=self._limits.size_max)
        application.router.add_route("*", "/{path:.*}", handler)
        application.on_shutdown.append(drain)
        application.on_cleanup.append(end)
        return application

    def _handler(self, *, is_routed: bool) -> Callable[[Any], Awaitable[Any]]:
        try:
            import aiohttp  # noqa: F401, PLC0415  # an extra
        except ImportError:
            raise MissingExtra("http", "HttpServer") from None
        from holon_actors.integrations.http.aiohttp_shell import handler_of  # noqa: PLC0415

        return handler_of(self.answer, self._limits, is_routed=is_routed)

    async def start(self) -> None:
        """Start listening. Raises `EndpointInUse`, an `OSError`, if the port is taken, and
        `ConfigError` if the server has started before.
        """
        async with self._changing:
            check_first_start("HttpServer", has_started=self._runner is not None)
            if self._is_leaving:  # it was stopped before it had started
                self._loop = None
            await self._listen()

    async def _listen(self) -> None:
        handler = self._handler(is_routed=False)  # an application would route each request twice
        from aiohttp import web  # noqa: PLC0415  # an extra

        server = web.Server(
            handler,
            handler_cancellation=True,
            access_log=None,
            keepalive_timeout=IDLE_S,
            lingering_time=LINGER_S,
            logger=_server_log(),
        )
        self._runner = web.ServerRunner(server, shutdown_timeout=SEND_S)
        try:
            await self._prepare()
            await self._runner.setup()
            site = web.TCPSite(self._runner, self.host, self.port, ssl_context=self._tls)
            await whole(site.start())
        except OSError as error:
            await self._close()
            reason = os.strerror(error.errno) if error.errno else str(error)
            raise EndpointInUse(self.address, reason) from error
        except BaseException:
            await self._close()
            raise
        self.port = self._runner.addresses[0][1]

    @property
    def address(self) -> str:
        """The URL of the server, such as "http://127.0.0.1:3000"."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{'http' if self._tls is None else 'https'}://{host}:{self.port}"

    async def drain(self, timeout: float = DRAIN_S) -> int:
        """Stop accepting calls after `drain_delay` seconds, and wait up to `timeout` seconds for
        the calls in flight. Returns the number of calls that had to be cancelled.
        """
        self._follow_loop()
        async with self._starting:
            if self._app is None:  # else the first request would start an engine after the end
                self._open()
                self._is_leaving = True
        return await super().drain(timeout)

    async def stop(self) -> None:
        """Drain, and stop the server. Waits for a `start` that is in progress."""
        async with self._changing:
            try:
                await self.drain()
            finally:
                await self._close()

    async def _close(self) -> None:
        self._is_leaving = True
        self._memory = None
        try:
            if self._runner is not None:
                await self._runner.cleanup()
        finally:
            try:
                await self._end_engine()
            finally:
                if self._keeper is not None:
                    await self._keeper.aclose()

    async def _rest(self) -> None:
        """Stop at the end of an ASGI application. It may be started again, as tests do."""
        await self.stop()
        self._loop = None


def _loop_time() -> float:
    return asyncio.get_running_loop().time()


async def _ending_with_loop(engine: Engine) -> AsyncGenerator[None, None]:
    """End an engine before its event loop closes, which would leave its threads behind. Nothing
    tells a mounted server of that, but a loop closes the generators that have begun in it.
    """
    try:
        yield
    finally:
        await engine.shutdown(0.0)


def _server_log() -> logging.Logger:
    """Return the log of aiohttp's part, without the tracebacks of requests that are malformed."""
    log = logging.getLogger("holon_actors.http")
    if _is_of_server not in log.filters:
        log.addFilter(_is_of_server)
    return log


def _is_of_server(record: logging.LogRecord) -> bool:
    from aiohttp.http_exceptions import HttpProcessingError  # noqa: PLC0415  # an extra

    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, HttpProcessingError)

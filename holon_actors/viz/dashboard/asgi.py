"""`dashboard_app`: the dashboard of a store, within the user's own web application.

It serves the same files and `routes` as `server` does. Only the admission differs: the application
knows its users, so its function `authorize` replaces the checks of loopback and tokens.
"""

import asyncio
import inspect
import json
import logging
import os
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, quote

from holon_actors.serving.same_origin import is_same_origin
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import Store
from holon_actors.typed_values.setting_checks import require
from holon_actors.viz.dashboard.guards import HEADERS
from holon_actors.viz.dashboard.page_files import page_files
from holon_actors.viz.dashboard.routes import BODY_MAX, ApiRoute, Facts, Shown, apis_of

_Scope = Mapping[str, Any]
_Receive = Callable[[], Awaitable[Mapping[str, Any]]]
_Send = Callable[[dict[str, Any]], Awaitable[None]]

_log = logging.getLogger("holon_actors")


def dashboard_app(
    store: str | os.PathLike[str] | Store,
    *,
    authorize: Callable[[Any], Awaitable[str | None] | str | None],
) -> Callable[..., Awaitable[None]]:
    """Return an ASGI application with the dashboard's views of a store. Mount it under any path.

    A request that another site makes from a user's browser gets no control rights.

    Args:
        store: the address of a store, as for `DurableEngine`. It is never created here.
        authorize: gets the ASGI scope of each request, and returns "read", "control" or None. With
            "control", the user also sees inputs and results, and can change jobs. None gives the
            status 403. So does any other result or an exception, which are logged. A function
            that is not async runs in a thread.

    Raises:
        ConfigError: the address is invalid, or `authorize` is not a function.
    """
    expected = 'a function that returns "read", "control" or None'
    require("dashboard_app(authorize)", authorize, callable(authorize), expected)
    opened = store_at(store, create=False)
    return _Application(opened, authorize, owns_store=opened is not store)


class _Response(NamedTuple):
    status: int
    body: bytes
    media_type: str = "text/plain"
    headers: Mapping[str, str] = {}


def _json(status: int, data: Any) -> _Response:
    return _Response(status, json.dumps(data).encode(), "application/json")


class _Application:
    def __init__(self, store: Store, authorize: Callable[[Any], Any], *, owns_store: bool) -> None:
        self._store = store
        self._owns_store = owns_store
        self._authorize = authorize
        self._files = page_files()
        self._routes_of_loop: tuple[asyncio.AbstractEventLoop | None, dict[str, ApiRoute]]
        self._routes_of_loop = None, {}

    async def __call__(self, scope: _Scope, receive: _Receive, send: _Send) -> None:
        if scope["type"] == "lifespan":
            await self._serve_lifespan(receive, send)
        elif scope["type"] == "websocket":
            await send({"type": "websocket.close"})
        else:
            await _send_response(await self._respond(scope, receive), send)

    async def _serve_lifespan(self, receive: _Receive, send: _Send) -> None:
        """Close the store at the shutdown. A mounted application gets no such events."""
        while (await receive())["type"] != "lifespan.shutdown":
            await send({"type": "lifespan.startup.complete"})
        if self._owns_store:
            self._store.close()
        await send({"type": "lifespan.shutdown.complete"})

    async def _respond(self, scope: _Scope, receive: _Receive) -> _Response:
        rights = await self._rights_of(scope)
        if rights is None:
            return _Response(403, b"You may not open this dashboard. Are you logged in?")
        headers = {
            name.decode("latin-1").lower(): value.decode("latin-1")
            for name, value in scope["headers"]
        }
        # A browser adds the user's cookies also to the requests of a foreign page.
        may_control = rights == "control" and is_same_origin(headers)
        path = _path_within_mount(scope)
        route = self._routes().get(path)
        methods = ("POST",) if route is not None and route.control else ("GET", "HEAD")
        if scope["method"] not in methods:
            return _Response(405, b"Method not allowed", headers={"Allow": ", ".join(methods)})
        if route is None:
            return self._without_route(scope, path, may_control=may_control)

        body: bytes | None = b""
        if route.control:
            # An old browser may not name the origin of a form, but no form can have this type.
            is_json = headers.get("content-type", "").startswith("application/json")
            if not (may_control and is_json):
                reason = "a command needs control rights, and must be JSON from the same origin"
                return _json(403, {"error": reason})
            body = await _read_body(receive)
        if body is None:
            return _json(413, {"error": f"the body has more than {BODY_MAX:,} bytes"})
        query_text = scope.get("query_string", b"").decode(errors="replace")
        query = dict(parse_qsl(query_text, keep_blank_values=True))
        return _json(*await route.serve(query, body, may_control=may_control))

    def _without_route(self, scope: _Scope, path: str, *, may_control: bool) -> _Response:
        if path in self._files:
            return _Response(200, *self._files[path])
        if path == "/control":  # No token is `possible`, so the page does not ask for one.
            return _json(200, {"possible": False, "allowed": may_control})
        if not path:  # The page has relative links, so its address must end with a slash.
            _, _, name = scope.get("root_path", "").rstrip("/").rpartition("/")
            return _Response(307, b"", headers={"Location": f"./{quote(name)}/"})
        return _Response(404, b"Not found")

    async def _rights_of(self, scope: _Scope) -> str | None:
        try:
            if inspect.iscoroutinefunction(self._authorize):
                rights = await self._authorize(scope)
            else:
                rights = await asyncio.to_thread(self._authorize, scope)
            if inspect.isawaitable(rights):
                rights = await rights
        except Exception:  # noqa: BLE001  # Any error of the user's function denies the request.
            _log.exception("the dashboard denies a request, because authorize has raised an error")
            return None
        if isinstance(rights, str) and rights in ("read", "control"):
            return rights
        if rights is not None:
            text = 'the dashboard\'s authorize must return "read", "control" or None, not %.40r'
            _log.error(text, rights)
        return None

    def _routes(self) -> dict[str, ApiRoute]:
        """Return the routes by their paths. They belong to an event loop, and a test client may
        start a new one for each request.
        """
        loop, routes = self._routes_of_loop
        if loop is not asyncio.get_running_loop():
            shown = Shown({}, self._store)
            apis = apis_of(shown)
            facts = Facts(shown, apis)
            routes = {}
            for api in apis:
                routes |= {f"/api/{route.name}": route for route in api.routes}
            routes["/api/facts"] = ApiRoute("facts", facts.read)
            self._routes_of_loop = asyncio.get_running_loop(), routes
        return routes


def _path_within_mount(scope: _Scope) -> str:
    """Return the path below `root_path`. Some routers have removed that already."""
    path: str = scope["path"]
    root = scope.get("root_path", "").rstrip("/")
    return path.removeprefix(root) if f"{path}/".startswith(f"{root}/") else path


async def _read_body(receive: _Receive) -> bytes | None:
    """Return the body of a request, or None if it is too large."""
    body = bytearray()
    while True:
        message = await receive()
        body += message.get("body", b"")
        if len(body) > BODY_MAX:
            return None
        if not message.get("more_body"):
            return bytes(body)


async def _send_response(response: _Response, send: _Send) -> None:
    headers = {
        **HEADERS,
        **response.headers,
        "Content-Type": f"{response.media_type}; charset=utf-8",
        "Content-Length": str(len(response.body)),
    }
    encoded = [(name.lower().encode(), value.encode()) for name, value in headers.items()]
    await send({"type": "http.response.start", "status": response.status, "headers": encoded})
    await send({"type": "http.response.body", "body": response.body})

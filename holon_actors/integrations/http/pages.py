"""The paths that every server has beside its flows: health checks, metrics and documentation.

`/docs` is Swagger UI, from the package `swagger-ui-py`, and loads nothing from other hosts. That
page and its files reveal nothing about the flows, so they need no token. If `/openapi.json` needs
one, the page shows only the button that asks for it, and then loads the document.
"""

import base64
import hashlib
import json
from dataclasses import dataclass
from functools import cache, cached_property
from html import escape
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from holon_actors.errors import MissingExtra
from holon_actors.integrations.http.messages import Request, Response
from holon_actors.integrations.http.openapi import openapi
from holon_actors.integrations.http.problems import other_method, problem
from holon_actors.integrations.http.routes import RouteTable
from holon_actors.serving.lifecycle import DRAINING

if TYPE_CHECKING:
    from holon_actors.integrations.http.server import HttpServer

_FILES = {
    "/docs/swagger-ui-bundle.js": "text/javascript; charset=utf-8",
    "/docs/swagger-ui.css": "text/css; charset=utf-8",
}
DOCS_PATHS = frozenset({"/docs", *_FILES})

_SCRIPT = """
const locked = {
  openapi: '3.1.0',
  info: {title: document.title, version: '', description: 'Click **Authorize** to enter a token.'},
  paths: {},
  components: {securitySchemes: {token: {type: 'http', scheme: 'bearer'}}},
};
async function load(token) {
  const headers = token ? {Authorization: `Bearer ${token}`} : {};
  const response = await fetch('openapi.json', {headers});
  if (response.ok) return response.json();
  if (token) locked.info.description = `The token was rejected with ${response.status}.`;
  return locked;
}
const reloadWithToken = () => ({statePlugins: {auth: {wrapActions: {
  authorize: (authorize, system) => given => {
    authorize(given);
    load(given.token.value).then(spec => system.specActions.updateSpec(JSON.stringify(spec)));
  },
}}}});
load().then(spec => SwaggerUIBundle({
  spec, dom_id: '#docs', validatorUrl: null, plugins: spec === locked ? [reloadWithToken] : [],
}));
"""
# All errors have the same form, which the page shows once, among the schemas.
_STYLE = """
.response:not([data-code^="2"])[data-code] :is(.response-controls, .model-example) {display: none}
"""
# With this digest, `_POLICY` allows the inline script.
_HASH = base64.b64encode(hashlib.sha256(_SCRIPT.encode()).digest()).decode()
# The Content-Security-Policy of `/docs`. It keeps browsers from loading anything from other hosts,
# even if the name or the description of a flow refers to one.
_POLICY = (
    f"default-src 'none'; style-src 'self' 'unsafe-inline'; script-src 'self' 'sha256-{_HASH}';"
    " connect-src 'self'; img-src data: blob:; base-uri 'none'; form-action 'none';"
    " frame-ancestors 'self'"
)

# These need no token, because probes and browsers have none.
OPEN_PAGES = frozenset({"/healthz", "/readyz", *DOCS_PATHS})
PAGES = OPEN_PAGES | {"/openapi.json", "/metrics"}


def docs_response(path: str, title: str) -> Response:
    """Return the page, or one of its files."""
    if path in _FILES:
        content = _file(path.removeprefix("/docs/"))
        headers = {"Content-Type": _FILES[path], "Cache-Control": "max-age=3600"}
        return Response(status=200 if content else 404, headers=headers, body=content)
    if _file("swagger-ui.css"):
        body = (
            f'<link rel="stylesheet" href="docs/swagger-ui.css"><style>{_STYLE}</style>'
            '<main id="docs"></main>'
            f'<script src="docs/swagger-ui-bundle.js"></script><script>{_SCRIPT}</script>'
        )
    else:
        missing = escape(str(MissingExtra("http", "This page")))
        body = f'<p>{missing}</p><p><a href="openapi.json">OpenAPI</a></p>'
    page = (
        f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{escape(title)}</title>'
        f'<meta name="viewport" content="width=device-width"><link rel="icon" href="data:,">{body}'
    )
    headers = {"Content-Type": "text/html; charset=utf-8", "Content-Security-Policy": _POLICY}
    return Response(status=200, headers=headers, body=page.encode("utf-8", "replace"))


@cache
def _file(name: str) -> bytes:
    """Return a file of the package, which is not imported, or nothing if it is not installed."""
    spec = find_spec("swagger_ui")
    if spec is None:
        return b""
    try:
        return Path(str(spec.origin), "../static", name).resolve().read_bytes()
    except OSError:
        return b""


@dataclass
class Pages:
    """Serves the requests for `PAGES`."""

    title: str
    version: str
    routes: RouteTable
    has_tokens: bool  # whether callers have to authenticate
    server: HttpServer

    @cached_property
    def _document(self) -> dict[str, Any]:
        has_store = self.server._jobs is not None
        return openapi(
            self.title, self.version, self.routes, has_tokens=self.has_tokens, has_store=has_store
        )

    async def answer(self, request: Request) -> Response:
        """Return the response to a request."""
        path = request.path
        if request.method not in ("GET", "HEAD"):
            return other_method(request.method, ("GET", "HEAD"), f"{path} accepts GET")
        if path in DOCS_PATHS:
            return docs_response(path, self.title)
        if path == "/openapi.json":
            prefix = quote(request.prefix.rstrip("/"), errors="replace")
            document = self._document
            if prefix:
                document = document | {"servers": [{"url": prefix}]}
            return _text(json.dumps(document), "application/json")
        if path == "/metrics":
            kind = "text/plain; version=0.0.4; charset=utf-8"
            return _text(await self.server._metrics_page(), kind)
        reason = self.server.why_not_ready if path == "/readyz" else self.server._fatal.reason
        if reason is not None:
            if reason == DRAINING:
                return problem(503, "the server is shutting down", kind="draining")
            return problem(503, reason)
        return _text("ok\n", "text/plain")


def _text(text: str, kind: str) -> Response:
    return Response(status=200, headers={"Content-Type": kind}, body=text.encode())

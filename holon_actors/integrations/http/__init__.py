"""Serve and call flows over HTTP."""

from holon_actors.flows.route import Route
from holon_actors.integrations.http.client import HttpClient
from holon_actors.integrations.http.errors import (
    HttpCallError,
    HttpCallTimeout,
    HttpServerUnreachable,
)
from holon_actors.integrations.http.server import HttpServer
from holon_actors.typed_values.files import FileResponse, UploadFile
from holon_actors.typed_values.responses import Cookie, Response

__all__ = [
    "Cookie",
    "FileResponse",
    "HttpCallError",
    "HttpCallTimeout",
    "HttpClient",
    "HttpServer",
    "HttpServerUnreachable",
    "Response",
    "Route",
    "UploadFile",
]

"""Serve and call flows over HTTP."""

from holon_actors.integrations.http.client import HttpClient
from holon_actors.integrations.http.errors import (
    HttpCallError,
    HttpCallTimeout,
    HttpServerUnreachable,
)
from holon_actors.integrations.http.server import HttpServer

__all__ = [
    "HttpCallError",
    "HttpCallTimeout",
    "HttpClient",
    "HttpServer",
    "HttpServerUnreachable",
]

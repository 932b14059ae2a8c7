"""What may stand around the application: CORS, and a log of requests.

Each function takes what answers requests, and returns the same with one thing more.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection

from holon_actors.errors import ConfigError
from holon_actors.flows.route import METHODS
from holon_actors.integrations.http.messages import Request, Response
from holon_actors.integrations.http.routes import RouteTable

__all__ = ["TRACE_ID", "AnswerRequest", "with_access_log", "with_cors"]

AnswerRequest = Callable[[Request], Awaitable[Response]]
TRACE_ID = "X-Trace-Id"
_EXPOSED = f"Content-Disposition, ETag, Location, Retry-After, {TRACE_ID}"

_log = logging.getLogger("holon_actors.access")


def with_cors(
    answer: AnswerRequest, origins: Collection[str], *, credentials: bool = False
) -> AnswerRequest:
    """Let pages from other origins call the flows, with `credentials` also with their cookies.
    `"*"` is any origin. Raises `ConfigError` if credentials are not limited to named origins.
    """
    known = frozenset([origins] if origins and isinstance(origins, str) else origins or ())
    if credentials:
        _check_named(known)
    if not known:
        return answer

    async def shared(request: Request) -> Response:
        origin = request.headers.get("origin")
        if origin is None or known.isdisjoint((origin, "*")):
            return _varied(await answer(request))  # a cache must not give it to a page
        is_preflight = (
            request.method == "OPTIONS" and "access-control-request-method" in request.headers
        )
        response = _varied(Response(status=204) if is_preflight else await answer(request))
        response.headers |= {
            "Access-Control-Allow-Origin": origin,
            "Access-Control-Expose-Headers": _exposed(response) if response.exposed else _EXPOSED,
        }
        if credentials:
            response.headers["Access-Control-Allow-Credentials"] = "true"
        if is_preflight:
            wanted = request.headers.get("access-control-request-headers", "")
            response.headers |= {
                "Access-Control-Allow-Methods": ", ".join(METHODS),
                "Access-Control-Allow-Headers": wanted,
                "Access-Control-Max-Age": "600",
            }
        return response

    return shared


def _exposed(response: Response) -> str:
    usual = _EXPOSED.lower().split(", ")
    return ", ".join([_EXPOSED, *(name for name in response.exposed if name.lower() not in usual)])


def _check_named(origins: Collection[str]) -> None:
    setting = "cors_credentials (--cors-credentials)"
    if not origins:
        raise ConfigError(f"{setting} needs the origins that may send cookies, in cors (--cors)")
    for origin in origins:
        if "*" in origin or origin.strip().lower() == "null":
            raise ConfigError(
                f"{setting} cannot be used with the origin {origin!r}, as any site could then call"
                " as your users: list each origin, such as https://app.example.com"
            )


def _varied(response: Response) -> Response:
    before = response.headers.get("Vary")
    response.headers["Vary"] = "Origin" if before is None else f"{before}, Origin"
    return response


def with_access_log(answer: AnswerRequest, routes: RouteTable) -> AnswerRequest:
    """Log a line for each request: who, what, status, duration, trace, and the instance of a
    problem.
    """

    async def logged(request: Request) -> Response:
        clock = asyncio.get_running_loop().time
        began, status, instance = clock(), 499, ""
        try:
            response = await answer(request)
            status, instance = response.status, response.instance
        finally:
            took_ms = 1000 * (clock() - began)
            # `!r` keeps control characters of a path out of the log.
            what = (
                request.peer or "-",
                request.method,
                routes.shown_path(request.path, request.raw_path),
            )
            ids = request.trace_id(), instance and f" {instance}"
            _log.info("%s %s %r %d %.1f ms trace=%s%s", *what, status, took_ms, *ids)
        return response

    return logged

"""Puts the status, headers and cookies that a flow has chosen into a response.

A flow chooses them by returning a `Response`, which is called `FlowResponse` here, to tell it from
the server's own `messages.Response`.
"""

from collections.abc import Mapping
from typing import Any

from holon_actors.integrations.http.messages import Response
from holon_actors.typed_values.responses import Cookie
from holon_actors.typed_values.responses import Response as FlowResponse

# The server looks these headers up in a plain dict, so a flow's spelling of them is normalized.
_SPELLINGS = {
    name.lower(): name
    for name in (
        "Accept-Ranges",
        "Cache-Control",
        "Content-Disposition",
        "Content-Encoding",
        "Content-Range",
        "ETag",
        "Last-Modified",
        "Retry-After",
        "Vary",
        "WWW-Authenticate",
        "X-Accel-Buffering",
        "X-Content-Type-Options",
    )
}


def has_body(status: int, value: Any) -> bool:
    """Return whether a response with this status sends the value. A redirect has none."""
    if status in (204, 205, 304):
        return False
    return status < 300 or value is not None


def add_headers(response: Response, headers: Mapping[str, str]) -> None:
    """Add a flow's headers. They replace the server's own, but `Vary` lists the names of both."""
    for flow_spelling, value in headers.items():
        name = _SPELLINGS.get(flow_spelling.lower(), flow_spelling)
        before = response.headers.get(name) if name == "Vary" else None
        response.headers[name] = value if before is None else f"{value}, {before}"
    response.exposed = tuple(headers)


def with_settings_of(result: FlowResponse[Any] | None, response: Response) -> Response:
    """Add the headers and cookies of a flow's result to a response, and return it."""
    if result is not None:
        if result.cookies:
            response.cookies = tuple(map(_cookie_line, result.cookies))
            response.headers["Cache-Control"] = "no-store"
        add_headers(response, result.headers)
    return response


def _cookie_line(cookie: Cookie) -> str:
    parts = ["=".join((cookie.name, cookie.value))]
    if cookie.max_age is not None:
        parts.append(f"Max-Age={cookie.max_age}")
    if cookie.domain is not None:
        parts.append("Domain=" + cookie.domain)
    if cookie.path:
        parts.append("Path=" + cookie.path)
    if cookie.secure:
        parts.append("Secure")
    if cookie.http_only:
        parts.append("HttpOnly")
    return "; ".join([*parts, "SameSite=" + cookie.same_site.capitalize()])

"""The spans of HTTP requests, with the attributes of OpenTelemetry's semantic conventions.

The query is left out, and so is a path with a secret field, because a span has no inputs.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from holon_actors.integrations.content import ContentError
from holon_actors.integrations.http.messages import Request, Response
from holon_actors.runtime.monitoring.flow_spans import error_text_of
from holon_actors.telemetry.tracer import Tracer

if TYPE_CHECKING:
    from holon_actors.integrations.http.routes import Endpoint, RouteTable


async def respond_in_span(
    tracer: Tracer,
    routes: RouteTable,
    request: Request,
    respond: Callable[[Request], Awaitable[Response]],
) -> Response:
    """Return `respond(request)`, and record a span if the request is for a flow."""
    request.span_attributes = {}
    try:
        match = routes.find(request.method, request.path, request.raw_path)
    except ContentError:
        match = None
    if match is None:
        return await respond(request)
    endpoint, _ = match
    span = _RequestSpan(tracer, routes, endpoint, request)
    status = None
    try:
        response = await respond(request)
        status = response.status
        return response
    finally:
        span.finish(status)


class _RequestSpan:
    """The span of one request. It lasts until the response starts, and its flow has finished."""

    def __init__(
        self, tracer: Tracer, routes: RouteTable, endpoint: Endpoint, request: Request
    ) -> None:
        self._tracer = tracer
        self._routes = routes
        self._endpoint = endpoint
        self._request = request
        self._parent = request.parent_span()
        self._started = tracer.clock()

    def finish(self, status: int | None) -> None:
        """Record the span, now or when its flow has finished. None means that the client left."""
        request = self._request
        call = request.call
        execution = None if call is None else call.execution
        if execution is not None and not execution.done():
            execution.add_done_callback(lambda _: self.finish(status))
            return

        span = None if call is None else call.span
        if span is None:  # The request was rejected, or has got a stored response.
            span = self._tracer.draw() if self._parent is None else self._tracer.join(self._parent)
            span.trace_id = request.trace_id()
        if not span.sampled:
            return

        attributes = self._attributes(status)
        error = "cancelled" if status is None else None
        if execution is not None:
            attributes["engine"] = execution.host.name
            error = error_text_of(execution)
        if status is not None and status >= 500:
            attributes["error.type"] = str(status)
            error = error or f"status {status}"
        parent_id = "" if self._parent is None else self._parent.span_id
        served = self._endpoint.served
        name = served.name if "job_id" in attributes else served.flow.meta.name
        self._tracer.record(span, parent_id, name, "served", self._started, error, attributes)

    def _attributes(self, status: int | None) -> dict[str, str | int]:
        request = self._request
        prefix = request.prefix.rstrip("/")
        attributes: dict[str, str | int | None] = {
            **(request.span_attributes or {}),
            "http.request.method": request.method,
            "http.route": prefix + self._endpoint.path,
            "http.response.status_code": status,
            "url.scheme": request.scheme,
            "url.path": prefix + self._routes.shown_path(request.path, request.raw_path),
            "client.address": request.peer,
            "user_agent.original": request.headers.get("user-agent"),
        }
        return {name: value for name, value in attributes.items() if value}

"""Answers HTTP requests with flows. Knows no HTTP server: `aiohttp` and ASGI are shells around it.

A flow has a path, and takes `POST`. Its input is the body, and its result is the body of the
answer. A flow that is pure also takes `GET` with its parameters in the query.
"""

from __future__ import annotations

import hashlib
import inspect
import logging
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.flows.json_input import InputTypes
from holon_actors.flows.shape import entry_of
from holon_actors.integrations.http.content import (
    JSON,
    Format,
    format_of,
    wanted_format,
)
from holon_actors.integrations.http.events import event_stream
from holon_actors.integrations.http.forms import read_form, read_query
from holon_actors.integrations.http.messages import (
    BodyTooLarge,
    BodyTooSlow,
    ContentError,
    Request,
    Response,
)
from holon_actors.integrations.http.problems import new_instance, problem, problem_of
from holon_actors.serving import Answer, Call, Code, FlowNotServed, FlowServer
from holon_actors.serving.catalog import ServedFlow
from holon_actors.trace_context import TraceContext
from holon_actors.typed_values.units import parse_duration

__all__ = ["FlowApp", "Route"]

_KEY_MAX = 255

_log = logging.getLogger("holon_actors")


@dataclass(slots=True)
class Route:
    """A flow at a path, and what is known of its input."""

    path: str
    served: ServedFlow
    types: InputTypes
    is_named: bool  # the body is an object with the parameters
    parameters: dict[str, Any]  # their schemas, by name
    needs_input: bool = True  # a parameter has no default
    left_out: Any = None  # the input of a request that has none

    @classmethod
    def to(cls, path: str, served: ServedFlow) -> Route:
        """Return the route of a flow."""
        body: Any = entry_of(served.flow).body
        parameters = getattr(body, "parameters", None)
        is_named = parameters is not None and parameters.shape == "many"
        schema = served.flow.input_schema() or {}
        names = () if parameters is None else parameters.inputs
        schemas = schema.get("properties", {}) if is_named else dict.fromkeys(names, schema)
        route = cls(path, served, InputTypes(served.flow), is_named, schemas)
        if parameters is not None and not parameters.required:
            route.needs_input = False
            if is_named:
                route.left_out = ()
            elif names:
                route.left_out = inspect.signature(body.function).parameters[names[0]].default
        return route

    def input_of(self, fields: dict[str, Any]) -> Any:
        """Return the input in a query or a form. An only parameter takes the field of its name, or
        the only field. Raises `ContentError`.
        """
        if self.is_named:
            return fields
        for name in self.parameters:
            if name in fields:
                return fields[name]
            if len(fields) > 1:
                raise ContentError(f"there are several fields, and none is called {name!r}")
        return next(iter(fields.values()), self.left_out)

    @property
    def names(self) -> list[str] | None:
        """The parameters in their order, or None if the input is not spread over them."""
        return [*self.parameters] if self.is_named else None

    @property
    def methods(self) -> tuple[str, ...]:
        """What callers may use. What a pure flow returns can be read, and kept."""
        return ("POST", "GET", "HEAD") if self.served.flow.meta.pure else ("POST",)


class FlowApp:
    """Maps requests to calls of a `FlowServer`, and answers to responses."""

    def __init__(
        self, server: FlowServer, routes: Mapping[str, Route], *, timeout_max: float
    ) -> None:
        self._server = server
        self._routes = routes
        self._timeout_max_s = timeout_max

    async def answer(self, request: Request) -> Response:
        """Return the response to a request. Raises `CallerLeft` if there is nobody to read it."""
        route = self._routes.get(request.path)
        if route is None:
            paths = [path.strip("/") for path in sorted(self._routes)]
            error = FlowNotServed(request.path.strip("/"), None, paths)
            return problem(404, str(error), kind=Code.NOT_FOUND.value)
        methods = route.methods
        if request.method == "OPTIONS":
            return Response(status=204, headers={"Allow": ", ".join((*methods, "OPTIONS"))})
        if request.method not in methods:
            allowed = {"Allow": ", ".join((*methods, "OPTIONS"))}
            text = f"{request.path} accepts {' and '.join(methods)}, not {request.method}"
            return problem(405, text, headers=allowed)
        return await self._call(route, request)

    async def _call(self, route: Route, request: Request) -> Response:
        sent = request.headers.get("content-type", "")
        reading = JSON if request.method != "POST" or _is_form(sent) else format_of(sent)
        if reading is None:
            return problem(415, "the body must be application/json or application/msgpack")
        accept = request.headers.get("accept", "")
        writing = wanted_format(accept, reading)
        streams = route.served.streams
        if writing is None and not ((streams and "event-stream" in accept) or "ndjson" in accept):
            return problem(406, "the response can only be application/json or application/msgpack")
        try:
            value = await self._input(route, request, reading)
            call = self._call_of(route, request, value)
        except BodyTooLarge as error:
            return problem(413, str(error), headers={"Connection": "close"})
        except BodyTooSlow as error:
            return problem(408, str(error), headers={"Connection": "close"})
        except (ContentError, ConfigError) as error:
            return problem(400, str(error))
        if streams:
            response = await event_stream(self._server, call, accept, route.names)
            if request.method == "HEAD" and not isinstance(response.body, bytes):
                await response.body.aclose()
                response.body = b""
            return response
        answer = await self._server.answer(call)
        if answer.code is not Code.OK:
            key = call.idempotency_key
            return problem_of(answer, route.served.name, sent=value, names=route.names, key=key)
        return self._result(route, request, answer, writing or JSON)

    async def _input(self, route: Route, request: Request, reading: Format) -> Any:
        if request.method == "POST":
            body = await request.read()
            sent = request.headers.get("content-type", "")
            if _is_form(sent):
                return route.input_of(read_form(sent, body, route.parameters))
            value = reading.read(body, route.types.exact) if body else route.left_out
        else:
            value = route.input_of(read_query(request.query, route.parameters))
        return route.types.fit(value).value if route.types.exact else value

    def _call_of(self, route: Route, request: Request, value: Any) -> Call:
        headers = request.headers
        timeout = headers.get("request-timeout")
        key = headers.get("idempotency-key")
        if key is not None:
            key = key.strip().removeprefix('"').removesuffix('"')
            if not (0 < len(key) <= _KEY_MAX and key.isprintable()):
                raise ConfigError(f"Idempotency-Key must have 1 to {_KEY_MAX} printable characters")
        return Call(
            flow=route.served.name,
            version=route.served.version,
            input=value,
            timeout=None if timeout is None else min(_seconds(timeout), self._timeout_max_s),
            idempotency_key=key,
            trace=TraceContext.from_headers(headers),
            baggage=headers.get("baggage", ""),
        )

    @staticmethod
    def _result(route: Route, request: Request, answer: Answer, writing: Format) -> Response:
        try:
            body = writing.write(answer.value)
        except Exception as error:  # noqa: BLE001  # also of methods of the flow's own classes
            name, instance = route.served.name, new_instance()
            _log.error("flow %r: %s (%s)", name, error, instance)
            return problem(
                500,
                f"flow {name!r} returned a value that is not JSON serializable",
                instance=instance,
            )
        headers = {"Content-Type": writing.content_type}
        if route.served.flow.meta.pure:
            tag = headers["ETag"] = f'"{hashlib.blake2b(body, digest_size=12).hexdigest()}"'
            headers["Vary"] = "Accept"
            if request.method != "POST" and _is_known(tag, request.headers):
                return Response(status=304, headers=headers)
        return Response(status=200, headers=headers, body=body)


@lru_cache(maxsize=64)
def _is_form(content_type: str) -> bool:
    return content_type.lower().startswith("multipart/form-data")


def _seconds(text: str) -> float:
    """Return the seconds of a `Request-Timeout`: "2s", "300ms" or a plain number."""
    try:
        return parse_duration(float(text), "Request-Timeout")
    except ValueError:
        return parse_duration(text, "Request-Timeout")


def _is_known(tag: str, headers: Mapping[str, str]) -> bool:
    """Return whether the caller has what the tag stands for."""
    known = [
        each.strip().removeprefix("W/") for each in headers.get("if-none-match", "").split(",")
    ]
    return tag in known or known == ["*"]

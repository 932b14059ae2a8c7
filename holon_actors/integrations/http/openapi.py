"""The OpenAPI 3.1 document of a server, made from the types of its flows."""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Any

from holon_actors.integrations.http.app import Route

__all__ = ["openapi"]

_PROBLEM = {
    "type": "object",
    "properties": {
        "type": {"type": "string"},
        "title": {"type": "string"},
        "status": {"type": "integer"},
        "detail": {"type": "string"},
        "instance": {"type": "string", "format": "uri"},
        "errors": {
            "type": "array",
            "items": {
                "type": "object",
                "properties": {"detail": {"type": "string"}, "pointer": {"type": "string"}},
            },
        },
    },
    "required": ["type", "title", "status", "detail", "instance"],
}
_ERRORS = {
    400: "The request is malformed",
    401: "The bearer token is missing or invalid",
    406: "The caller accepts none of the available formats",
    408: "The body arrived too slowly",
    409: "A call with the same idempotency key is in flight",
    413: "The body is too large",
    415: "The body is neither JSON nor msgpack",
    422: "The input is invalid",
    429: "The rate limit is exceeded; see Retry-After",
    500: "The flow failed",
    503: "The server is overloaded or shutting down; see Retry-After",
    504: "The flow timed out",
}
_HEADERS = [
    {
        "name": "Request-Timeout",
        "in": "header",
        "description": 'How long the caller waits: "300ms", "2s", or seconds',
        "schema": {"type": "string", "examples": ["2s"]},
    },
    {
        "name": "Idempotency-Key",
        "in": "header",
        "description": "Calls with the same key run once",
        "schema": {"type": "string", "minLength": 1, "maxLength": 255},
    },
]


def openapi(
    title: str, version: str, routes: Iterable[Route], *, has_tokens: bool = False
) -> dict[str, Any]:
    """Return the document."""
    schemas: dict[str, Any] = {"Problem": _PROBLEM}
    paths = {route.path: _operations(route, schemas) for route in routes}
    document: dict[str, Any] = {
        "openapi": "3.1.0",
        "info": {"title": title, "version": version},
        "paths": paths,
        "components": {"schemas": schemas},
    }
    if has_tokens:
        document["components"]["securitySchemes"] = {"token": {"type": "http", "scheme": "bearer"}}
        document["security"] = [{"token": []}]
    return document


def _operations(route: Route, schemas: dict[str, Any]) -> dict[str, Any]:
    """Return what a path takes: `GET` too, if the flow is pure."""
    post = _operation(route, schemas)
    if "GET" not in route.methods:
        return {"post": post}
    body = post["requestBody"]["content"]["application/json"]["schema"]
    required = (body or {}).get("required", ())
    query = [
        {
            "name": name,
            "in": "query",
            "required": name in required if route.is_named else route.needs_input,
            **_in_query(body["properties"][name] if route.is_named else body, own),
        }
        for name, own in route.parameters.items()
    ]
    get = {key: value for key, value in post.items() if key != "requestBody"}
    get |= {"operationId": f"get_{post['operationId']}", "parameters": [*query, _HEADERS[0]]}
    return {"get": get, "head": get | {"operationId": f"head_{post['operationId']}"}, "post": post}


def _in_query(schema: Any, with_definitions: Any) -> dict[str, Any]:
    """Return how a parameter is written. With a `schema` alone, clients would send each field of an
    object as a parameter of its own.
    """
    if _has_objects(with_definitions):
        return {"content": {"application/json": {"schema": schema}}}
    return {"schema": schema}


def _has_objects(schema: Any) -> bool:
    if isinstance(schema, dict):
        return schema.get("type") == "object" or any(map(_has_objects, schema.values()))
    return isinstance(schema, list) and any(map(_has_objects, schema))


def _operation(route: Route, schemas: dict[str, Any]) -> dict[str, Any]:
    served = route.served
    described = served.described()
    output = _shared(_as_in_json(described["output"]), schemas)
    kind = "application/x-ndjson" if served.streams else "application/json"
    problem = {"$ref": "#/components/schemas/Problem"}
    responses: dict[str, Any] = {
        "200": {"description": "The result", "content": {kind: {"schema": output}}}
    }
    if served.streams:
        responses["200"]["description"] = "The items: one line or event per array element"
        responses["200"]["content"]["text/event-stream"] = {}
    for status, text in _ERRORS.items():
        content = {"application/problem+json": {"schema": problem}}
        responses[str(status)] = {"description": text, "content": content}
    return {
        "operationId": route.path.strip("/"),
        "summary": described["description"].partition("\n")[0],
        "description": described["description"],
        "tags": described["tags"],
        "parameters": _HEADERS,
        "requestBody": {
            "required": route.needs_input,
            "content": {
                "application/json": {"schema": _shared(_as_in_json(described["input"]), schemas)}
            },
        },
        "responses": responses,
    }


def _as_in_json(schema: Any) -> Any:
    """Return a schema in which a duration may be a number, as results have it in seconds, and that
    has no number that JSON lacks, such as a default of infinity.
    """
    if isinstance(schema, list):
        return [_as_in_json(each) for each in schema if _is_json(each)]
    if not isinstance(schema, dict):
        return schema
    if schema.get("format") == "duration" and schema.get("type") == "string":
        return schema | {"type": ["string", "number"]}
    return {key: _as_in_json(value) for key, value in schema.items() if _is_json(value)}


def _is_json(value: Any) -> bool:
    return not isinstance(value, float) or math.isfinite(value)


def _shared(schema: Any, schemas: dict[str, Any]) -> Any:
    """Return a schema whose definitions are in the components of the document. A definition gets a
    number if another one has its name: two classes may, or one class as input and as output.
    """
    if isinstance(schema, list):
        return [_shared(each, schemas) for each in schema]
    if not isinstance(schema, dict):
        return schema
    # Each parameter has definitions of its own.
    own = {key: _shared(value, schemas) for key, value in schema.items() if key != "$defs"}
    definitions = schema.get("$defs")
    if not definitions:
        return own
    numbers = dict.fromkeys(definitions, 1)
    while True:  # a new name changes the definitions that refer to it
        names = {name: name if n == 1 else f"{name}-{n}" for name, n in numbers.items()}
        places = {f"#/$defs/{old}": f"#/components/schemas/{new}" for old, new in names.items()}
        moved = {name: _moved(each, places) for name, each in definitions.items()}
        taken = [name for name, each in moved.items() if schemas.get(names[name], each) != each]
        if not taken:
            schemas.update({names[name]: each for name, each in moved.items()})
            return _moved(own, places)
        for name in taken:
            numbers[name] += 1


def _moved(schema: Any, places: dict[str, str]) -> Any:
    """Return a schema with new references, also in the mapping of a discriminator."""
    if isinstance(schema, list):
        return [_moved(each, places) for each in schema]
    if isinstance(schema, dict):
        return {key: _moved(value, places) for key, value in schema.items()}
    return places.get(schema, schema) if isinstance(schema, str) else schema

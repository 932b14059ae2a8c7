"""Content negotiation: which format a body has, and which one a caller wants back.

It also converts between values and the text of queries and forms. Such text is ambiguous: `?x=1`
may be a number, a string or a list of one item. This module defines the header and the content
types with which `HttpClient` tells a server what it means.
"""

import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from holon_actors.flows.errors import FlowInputError
from holon_actors.integrations.content import BYTES, JSON, MSGPACK, ContentError, Format, plain_json
from holon_actors.typed_values.client_input import has_bytes
from holon_actors.util.flow_warnings import warn_once

__all__ = ["JSON", "MSGPACK", "Format", "format_of", "text_value", "wanted_format"]

# The format of a body that is a file. The response to it is JSON.
_FILE = Format(JSON.content_type, BYTES.read, JSON.write)
# `HttpClient` sends a string input with this type. For an upload, the file's content is then the
# string itself, and not its JSON text.
JSON_STRING = "application/json; value=string"
# `HttpClient` sends an input that contains bytes with this type.
WITH_BYTES = "application/msgpack; value=input"
# A header that lists the query fields which are not lists: `?x=a` is also how ["a"] is written.
SINGLE_FIELDS = "holon-single-fields-1"
# A suffix for a name in that header, which says that `?x=1` is the number and not "1".
NOT_TEXT = "=json"
_AS_TEXT = "%s: the bytes in %r are sent as text, as the server has no schema for them"
_FORMATS = {
    "": JSON,  # callers that declare no type send JSON
    "application/json": JSON,
    "text/json": JSON,
    "application/x-www-form-urlencoded": JSON,  # what curl -d declares for any body
    "application/octet-stream": _FILE,
    "application/msgpack": MSGPACK,
    "application/x-msgpack": MSGPACK,
    "application/vnd.msgpack": MSGPACK,
}


@lru_cache(maxsize=64)
def format_of(content_type: str) -> Format | None:
    """Return the format that a content type names, or None."""
    kind = content_type.partition(";")[0].strip().lower()
    return JSON if kind.endswith("+json") else _FORMATS.get(kind)


@lru_cache(maxsize=64)
def wanted_format(accept: str, default: Format) -> Format | None:
    """Return the format that a caller likes best, or None if it takes none of them."""
    preferred = _preferred_format(accept, default)
    # A response is read back when a resource has changed its result. `_FILE` would read it as
    # bytes, in which the masked fields cannot be found.
    return JSON if preferred is _FILE else preferred


def _preferred_format(accept: str, default: Format) -> Format | None:
    if not accept.strip():
        return default
    best = None
    best_weight = 0.0
    for part in accept.split(","):
        kind, *parameters = (piece.strip().lower() for piece in part.split(";"))
        if not kind:
            continue
        candidate = default if kind in ("*/*", "application/*") else format_of(kind)
        weight = _weight(parameters)
        if candidate is not None and weight > best_weight:
            best = candidate
            best_weight = weight
    return best


def _weight(parameters: list[str]) -> float:
    """Return the quality `q=` among the parameters of one entry of an `Accept` header."""
    for parameter in parameters:
        if parameter.startswith("q="):
            try:
                return float(parameter[2:])
            except ValueError:
                return 0.0
    return 1.0


def text_value(text: str, schema: Mapping[str, Any]) -> Any:
    """Return the value for the text of a query or form field.

    That is the text itself if the schema takes text, or if the text is not JSON. Otherwise it is
    parsed as JSON.
    """
    kinds = [schema, *schema.get("anyOf", ())]
    for kind in kinds:
        if kind.get("type") == "string" or text in kind.get("enum", ()):
            return text
    try:
        return plain_json(text)
    except ContentError:
        raise
    except ValueError, RecursionError:
        return text


def with_text(path: str, name: str, value: Any, *, has_schema: bool = False) -> Any:
    """Return JSON values with text for bytes, as a server encodes the text of a query as UTF-8."""
    if not has_schema and has_bytes(value):
        warn_once(_AS_TEXT, path, name)
    try:
        return json.loads(json.dumps(value, default=bytes.decode))
    except UnicodeDecodeError:
        raise FlowInputError(path, name, "bytes in a query or a path must be UTF-8") from None

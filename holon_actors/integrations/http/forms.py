"""Reads what browsers send: queries, and forms with files (RFC 7578), as also `curl -F` sends them.

The parser of `email` is not used, as it takes files apart that are messages themselves.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import parse_qsl

from holon_actors.integrations.http.content import text_value
from holon_actors.integrations.http.messages import ContentError

__all__ = ["read_form", "read_query"]

_FIELDS_MAX = 1_000
_KEEP_BYTES = "surrogateescape"  # what is no UTF-8, until the type of its parameter is known
_BOUNDARY = re.compile(r';\s*boundary=(?:"([^"]{1,70})"|([^\s;"]{1,70}))', re.IGNORECASE)
_DISPOSITION = re.compile(rb"^content-disposition:\s*form-data(.*)$", re.IGNORECASE | re.MULTILINE)
_PARAMETER = re.compile(
    rb';\s*(name|filename)\*?=(?:"((?:[^"\\]|\\.)*)"|([^\s;"]+))', re.IGNORECASE
)

Schemas = Mapping[str, Mapping[str, Any]]


def read_query(query: str, schemas: Schemas) -> dict[str, Any]:
    """Return the parameters in a query."""
    try:
        found = parse_qsl(
            query, keep_blank_values=True, errors=_KEEP_BYTES, max_num_fields=_FIELDS_MAX
        )
    except ValueError as error:
        raise ContentError(f"the query is malformed: {error}") from None
    return _by_name(found, schemas)


def read_form(content_type: str, body: bytes, schemas: Schemas) -> dict[str, Any]:
    """Return the fields of a `multipart/form-data` body by name. Files are bytes."""
    named = _BOUNDARY.search(content_type)
    if named is None:
        raise ContentError("the form is malformed: its Content-Type has no boundary")
    line = b"\r\n--" + (named[1] or named[2]).encode("latin-1", "replace")
    _, *parts = (b"\r\n" + body).split(line, _FIELDS_MAX + 2)
    if not parts or not parts[-1].startswith(b"--"):
        raise ContentError("the form is incomplete, or has too many fields")
    return _by_name([_field(part, number) for number, part in enumerate(parts[:-1])], schemas)


def _field(part: bytes, number: int) -> tuple[str, str | bytes]:
    """Return the name and the content of a part."""
    head, _, content = part.partition(b"\r\n\r\n")
    disposition = _DISPOSITION.search(head)
    said = {
        each[1].lower(): each[2] if each[2] is not None else each[3]
        for each in _PARAMETER.finditer(b"" if disposition is None else disposition[1])
    }
    if b"name" not in said:
        raise ContentError(f"field {number} of the form has no name")
    # Browsers send a quotation mark in a name as %22, and nothing else in this way.
    name = said[b"name"].decode("utf-8", "replace").replace("%22", '"')
    return name, content if b"filename" in said else content.decode("utf-8", _KEEP_BYTES)


def _by_name(found: Iterable[tuple[str, str | bytes]], schemas: Schemas) -> dict[str, Any]:
    """Return the values by name. A name that comes several times has a list, and so has one whose
    parameter is a list.
    """
    items = {name: _schema_of_items(schema) for name, schema in schemas.items()}
    lists: dict[str, list[Any]] = {}
    for sent_name, sent in found:
        name = sent_name if sent_name.isascii() else _bytes_of(sent_name).decode(errors="replace")
        whole = schemas.get(name) or {}
        schema = _resolved(items.get(name) or whole, whole.get("$defs", {}))
        value = _value_of(sent, schema) if isinstance(sent, str) else sent
        lists.setdefault(name, []).append(value)
    return {
        name: values[0]
        if len(values) == 1 and (items.get(name) is None or isinstance(values[0], list))
        else values
        for name, values in lists.items()
    }


def _value_of(sent: str, schema: Mapping[str, Any]) -> Any:
    """Return the value of a field that is no file. Bytes that are no UTF-8 arrive as they are."""
    if sent.isascii():
        return text_value(sent, schema)
    text = _bytes_of(sent).decode(errors="replace")
    takes_bytes = any(kind.get("format") == "binary" for kind in (schema, *schema.get("anyOf", ())))
    return _bytes_of(sent) if takes_bytes and text != sent else text_value(text, schema)


def _bytes_of(text: str) -> bytes:
    return text.encode("utf-8", _KEEP_BYTES)


def _schema_of_items(schema: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the schema of a list's items, or None for other types."""
    schema = _resolved(schema, schema.get("$defs", {}))
    for kind in (schema, *schema.get("anyOf", ())):
        if kind.get("type") == "array":
            items = kind.get("items")
            return items if isinstance(items, dict) else {}
    return None


def _resolved(schema: Mapping[str, Any], definitions: Schemas) -> Mapping[str, Any]:
    """Return a schema with the enums and other named types that it refers to in their places."""
    if not definitions:
        return schema
    if "anyOf" in schema:
        return {"anyOf": [_resolved(each, definitions) for each in schema["anyOf"]]}
    found = definitions.get(schema.get("$ref", "").rpartition("/")[2], {})
    return found if "type" in found else schema

"""Puts the arguments of a client's call into the path, the query and the body of a request.

This is the inverse of `binding`. It works from the server's OpenAPI document, in which an
*operation* describes a flow at a method and a path, and lists the flow's parameters under
`PARAMETERS_KEY`. A server that lacks that key can get only a plain input.

A path or a query holds only text. So each value is read back with the server's own code, and is
rejected if it would arrive changed.

The *fields* of an operation are its parameters in the path and the query. An input is either
`Args`, which has the arguments of a Python call, or a *plain* value. *Unset* fields are those of a
model that the caller has left at their defaults.
"""

import json
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from itertools import chain, repeat
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from holon_actors.flows.errors import FlowInputError
from holon_actors.flows.inputs import NO_INPUT, Args
from holon_actors.integrations.content import ContentError
from holon_actors.integrations.http.content import with_text
from holon_actors.integrations.http.forms import is_file, read_path, read_query, resolved
from holon_actors.serving.parameters import (
    arguments_for,
    only_argument,
    parameters_from_list,
    unlisted,
)
from holon_actors.serving.request_models import models_in, needs_unset
from holon_actors.typed_values.client_input import has_bytes, json_input, with_unset_where

PARAMETERS_KEY = "x-holon-parameters-1"
# Marks the schema of a string that stays one, although the flow would also take bytes in its place.
ALSO_BYTES = "x-holon-also-bytes-1"

_FIELD = re.compile(r"\{(\w+)(?::path)?\}")
_JSON_TYPES: dict[type, str] = {list: "array", bytes: "string"}
_MESSAGE = "a {} cannot hold this value so that the server reads it as it is"


class Placed(NamedTuple):
    """The parts of a request."""

    target: str  # the path, percent-encoded
    query: list[tuple[str, str]]
    body: Any  # JSON values and bytes, or `NO_INPUT`


def operation_at(document: Mapping[str, Any], method: str, path: str) -> Operation | None:
    """Return the operation for a path whose fields are filled in or still in braces. Raises
    `FlowInputError` if several match.
    """
    operations = {
        template: methods[method.lower()]
        for template, methods in document["paths"].items()
        if method.lower() in methods
    }
    path = _FIELD.sub(r"{\1}", "/" + path.lstrip("/"))
    if path in operations:
        matches: dict[str, dict[str, str]] = {path: {}}
    else:
        # The document does not show whether the last field takes the rest of the path.
        matches = _matches(operations, path, "[^/]+") or _matches(operations, path, ".+")
    if not matches:
        return None
    if len(matches) > 1:
        reason = f"several routes match; call one of them with its braces: {', '.join(matches)}"
        raise FlowInputError(path, None, reason)
    ((template, fields),) = matches.items()
    definitions = document.get("components", {}).get("schemas", {})
    return Operation(template, fields, operations[template], definitions)


def _matches(templates: Iterable[str], path: str, last: str) -> dict[str, dict[str, str]]:
    """Return the templates that match a path, each with the values of its fields."""
    matches = {}
    for template in templates:
        match = re.fullmatch(_pattern_of(template, last), path)
        if match:
            matches[template] = match.groupdict()
    return matches


def _pattern_of(template: str, last: str) -> str:
    """Return a regular expression for a path template. `last` is that for its last field."""
    parts = _FIELD.split(template)  # text and names of fields in turn
    pattern = ""
    for index, part in enumerate(parts):
        if index % 2 == 0:
            pattern += re.escape(part)
        elif index == len(parts) - 2:
            pattern += f"(?P<{part}>{last})"
        else:
            pattern += f"(?P<{part}>[^/]+)"
    return pattern


class Operation:
    """A flow at a method and a path. `in_path` has the fields that the caller has filled in."""

    def __init__(
        self, path: str, in_path: dict[str, str], described: Mapping[str, Any], definitions: Any
    ) -> None:
        self._path = path
        self._in_path = in_path
        self.lacks_path_fields = not in_path.keys() >= {*_FIELD.findall(path)}
        listed = described.get("parameters", ())
        self._fields = {
            field["name"]: field for field in listed if field.get("in") in ("path", "query")
        }
        self._schemas: dict[str, dict[str, Any]] = {}
        for name, field in self._fields.items():
            schema = _schema_in(field)
            self._schemas[name] = schema | {"$defs": definitions} if schema else {}
        self._definitions = definitions
        self._has_body = "requestBody" in described
        self._body = _schema_in(described.get("requestBody", {}))  # the schema of the body
        kinds = described.get("requestBody", {}).get("content", {})
        self._is_form = [*kinds] == ["multipart/form-data"]
        # None if the operation is no flow, but belongs to another kind of server.
        self._flow_parameters = described.get(PARAMETERS_KEY)
        self._body_parameter: str | None = None  # the parameter that is the whole body
        if self._flow_parameters is not None:
            self._body_parameter = self._flow_parameters["body"]

    def with_needed_unset(self, sent: Any) -> Any:
        """Return the JSON values of an input, with the unset fields that this flow needs."""
        models = models_in([self._body, *self._schemas.values()], self._definitions)
        return with_unset_where(partial(needs_unset, models), sent)

    def body_for_none(self) -> Any:
        """Return the body for the input None. A route takes `null` for a body without fields."""
        has_names = (
            self._flow_parameters is not None
            and self._flow_parameters["has_route"]
            and self._body_parameter is None
        )
        first = next(iter(self._body.get("properties", ())), None)
        return {first: None} if has_names and first is not None else None

    def file_in(self, sent: Any) -> bytes | None:
        """Return the content of an upload, if the JSON values of a body stand for one.

        The server would otherwise take their JSON text for the file. Raises `FlowInputError` if the
        file is empty, or comes with other fields.
        """
        members = self._body.get("properties", {})
        files = [name for name in members if self._is_form and is_file(members[name])]
        if not files:
            return None
        named = sent if isinstance(sent, dict) else {files[0]: sent}
        content = named.get(files[0])
        if len(named) == 1 and content and isinstance(content, bytes | str):
            return content.encode() if isinstance(content, str) else content
        is_optional = files[0] not in self._body.get("required", ())
        takes_fields = is_optional and len(members) > 1 and isinstance(sent, dict)
        if takes_fields or named.keys().isdisjoint(files):
            return None
        reason = "HttpClient sends one file that is not empty, and no other field; post a form"
        raise FlowInputError(self._path, files[0], reason)

    def query_for(self, name: str, value: Any) -> list[tuple[str, str]]:
        """Return the query for a field of a plain input. For None it is empty if the field takes no
        None, or if that is its default. Raises `FlowInputError`.
        """
        if isinstance(value, str) and self._texts(name, value) is None:
            # The string may be the text of another value, as for `int | None`.
            return [(name, value)]
        if value is not None:
            return self._query(name, value)
        schema = (self._members() | self._schemas).get(name)
        if schema is None or not _takes_none(schema):
            return []
        if schema.get("default") is None and self._texts(name, None) is None:
            return []
        return self._query(name, None)

    def check_nan(self, name: str) -> None:
        """Raise `FlowInputError` if a query field cannot take NaN, which is sent as None."""
        if not _takes_none((self._members() | self._schemas).get(name, {})):
            raise FlowInputError(self._path, name, "NaN is sent as None, which is invalid")

    def without_bytes(self, name: str, value: Any) -> Any:
        """Return a value with text in place of its bytes.

        Raises `FlowInputError` if the flow might get that text, and not the bytes.
        """
        schema = (self._members() | self._schemas).get(name)
        if schema is not None and self._loses_bytes(value, schema):
            reason = "a query or a path holds only text, so bytes need the type hint `bytes`"
            raise FlowInputError(self._path, name, reason)
        return with_text(self._path, name, value, has_schema=schema is not None)

    def _loses_bytes(self, value: Any, schema: Any) -> bool:
        """Return whether bytes in a value, if sent as text, might reach the flow as a string."""
        if not has_bytes(value):
            return False
        if not isinstance(schema, dict) or ALSO_BYTES in schema:
            return True
        schema = resolved(schema, self._definitions)
        json_type = _JSON_TYPES.get(type(value), "object")
        choices = schema.get("anyOf", [schema])
        kinds = [choice for choice in choices if choice.get("type", json_type) == json_type]
        if not kinds:
            return False
        kind = kinds[0]
        if "type" not in kind or ALSO_BYTES in kind:
            return True
        if isinstance(value, list):
            schemas = chain(kind.get("prefixItems", ()), repeat(kind.get("items")))
            return any(map(self._loses_bytes, value, schemas))
        if isinstance(value, dict):
            properties = kind.get("properties", {})
            schemas = chain(properties.get(key, kind.get("additionalProperties")) for key in value)
            return any(map(self._loses_bytes, value.values(), schemas))
        return False

    def _members(self) -> dict[str, Any]:
        """Return the schemas of the fields of a model that is the only parameter."""
        if len(self._schemas) != 1:
            return {}
        (schema,) = self._schemas.values()
        return dict(resolved(schema, self._definitions).get("properties", {}))

    def place(self, call: Args) -> Placed:
        """Return the request for a call. Raises `FlowInputError` and `ResultNotJson`."""
        if self._flow_parameters is None:
            reason = "the server's schema does not describe a flow; pass its input without Args"
            raise FlowInputError(self._path, None, reason)
        args, kwargs = self.with_needed_unset(json_input([call.args, call.kwargs]))
        call = Args(*args, **kwargs)
        parameters = parameters_from_list(self._flow_parameters["parameters"])
        if parameters is None:  # The flow has one input, without a name.
            is_empty = call == Args()
            can_be_sent = is_empty or self._has_body
            if not can_be_sent or self._fields:
                raise FlowInputError(self._path, None, "the server's schema has no parameters")
            body = NO_INPUT if is_empty else only_argument(self._path, call)
            return Placed(quote(self._path), [], body)
        # A field that the caller has written into the path need not be given again.
        parameters = replace(parameters, required=parameters.required - self._in_path.keys())
        named = arguments_for(self._path, parameters, call)
        if isinstance(named, list):
            raise FlowInputError(self._path, parameters.rest, "is not in the server's schema")
        named = dict(named)
        target = self._target(named)
        body = (
            NO_INPUT if self._body_parameter is None else named.pop(self._body_parameter, NO_INPUT)
        )
        for name in named:
            is_listed = name in self._fields or name in self._body.get("properties", ())
            is_accepted = is_listed or parameters.takes_any_keyword
            has_no_place = self._body_parameter is not None and name not in self._fields
            if has_no_place or not is_accepted:
                raise FlowInputError(self._path, name, unlisted(parameters, name))
        if self._has_body and self._body_parameter is None:
            # A JSON body keeps the types of all values, so settings go there too.
            return Placed(target, [], named)
        query = []
        for name, value in named.items():
            query += self._query(name, value)
        return Placed(target, query, body)

    def _target(self, named: dict[str, Any]) -> str:
        """Return the path, and take its fields out of `named`."""
        parts = _FIELD.split(self._path)
        # The split has literal text at the even indexes, and the names of fields at the odd ones.
        for index, name in list(enumerate(parts))[1::2]:
            text = self._in_path.get(name)
            if name in named:
                text = self._path_text(name, named.pop(name))
            if text is None:
                raise FlowInputError(self._path, name, "is in the path, and was not given")
            if text != self._in_path.get(name, text):
                raise FlowInputError(self._path, name, "differs from its value in the path")
            parts[index] = text
        return "".join(
            quote(part, safe="" if index % 2 else "/") for index, part in enumerate(parts)
        )

    def _path_text(self, name: str, value: Any) -> str:
        """Return the text of a path field. Raises if the server would misread that text."""
        value = self.without_bytes(name, value)
        text = _text_of(value)
        read = _reading(lambda: read_path({name: text}, self._schemas))
        if text in ("", ".", "..") or not self._is_read_as(read, name, value):
            raise FlowInputError(self._path, name, _MESSAGE.format("path"))
        return text

    def _query(self, name: str, value: Any) -> list[tuple[str, str]]:
        texts = self._texts(name, self.without_bytes(name, value))
        if texts is None:
            raise FlowInputError(self._path, name, _MESSAGE.format("query"))
        return [(name, text) for text in texts]

    def _texts(self, name: str, value: Any) -> list[str] | None:
        """Return the texts to send for a query field, so that the server reads them as `value`.

        Returns None if there are no such texts.
        """
        # Three spellings are tried in turn. The first, `plain`, is a blank field for None, or one
        # field for each item of a list. The second is the value's text, and the third its JSON.
        if value is None:
            plain = [""]
        elif isinstance(value, list):
            plain = [_text_of(item) for item in value]
        else:
            plain = []
        for texts in (plain, [_text_of(value)], [json.dumps(value)]):
            query = urlencode([(name, text) for text in texts])
            read = _reading(lambda: read_query(query, self._schemas))  # noqa: B023
            if self._is_read_as(read, name, value):
                return texts
        return None

    def _is_read_as(self, read: Mapping[str, Any], name: str, value: Any) -> bool:
        """Return whether the fields that the server has `read` give the parameter this value.

        "5" and 5 count as the same if the parameter's type converts the one into the other.
        """
        if name not in read:
            return False
        schema = self._schemas.get(name, {})
        if read[name] == value:
            return True
        is_converted = "type" in schema and schema["type"] != "string" and value is not None
        return is_converted and read[name] in _forms_of(value)


def _schema_in(described: Mapping[str, Any]) -> dict[str, Any]:
    """Return the schema of a parameter or of a body."""
    inner = next(iter(described.get("content", {}).values()), described)
    return dict(inner.get("schema", {}))


def _takes_none(schema: Mapping[str, Any]) -> bool:
    choices = schema.get("anyOf", [schema])
    return any(choice.get("type", "null") == "null" and "$ref" not in choice for choice in choices)


def _reading(read: Callable[[], Mapping[str, Any]]) -> Mapping[str, Any]:
    """Return `read()`, or no fields if the server would reject the text."""
    try:
        return read()
    except ContentError:
        return {}


def _forms_of(value: Any) -> list[Any]:
    """Return a list with the value of a string that is JSON text, or else an empty list."""
    try:
        return [json.loads(value)] if isinstance(value, str) else []
    except ValueError:
        return []


def _text_of(value: Any) -> str:
    return value if isinstance(value, str) else json.dumps(value)

"""An input as a client sends it: the JSON values from which validation makes the same input again.

pydantic's `model_dump` does not serve for this, because the server has to get the caller's own
value back. So secrets and excluded fields are sent, and unset fields are not. Each field is sent
under the key by which validation reads it. A serializer is used only where validation needs what it
writes, as for `Base64Bytes`.

`_walk` converts the input. For each model or dataclass, a `_Layout` says how pydantic reads it.
"""

import logging
import math
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, fields, is_dataclass
from datetime import timedelta
from enum import Enum
from functools import cache, lru_cache, partial
from typing import Any

from pydantic_core import PydanticSerializationError, SchemaValidator, to_jsonable_python

from holon_actors.errors import ResultNotJson
from holon_actors.typed_values.hint_checks import adapter_of
from holon_actors.typed_values.json_walker import NoJsonForm, json_walker
from holon_actors.typed_values.served_values import is_model, json_key
from holon_actors.typed_values.to_json import in_order, plain
from holon_actors.util.values.core_schemas import alias_paths, named_fields, with_parts
from holon_actors.util.values.lazy_items import has_lazy_fields, with_lists

_CLASSES = ("model", "dataclass")
# The types of core schema that convert their input, and so may need what a serializer writes.
_READERS = ("json", "function-before", "function-after", "function-wrap", "function-plain")
# What `_Layout.dump` returns if pydantic's serializer gives no value.
_NOTHING: Any = object()

Check = Callable[[Any], Any]


class ObjectFields(dict[str, Any]):
    """The fields of a model or a dataclass. The server's class may have fewer."""

    __slots__ = ("unset",)

    def __init__(self) -> None:
        # One function for each omitted field. It adds that field to the object that it is given.
        self.unset: list[Callable[[ObjectFields], None]] = []


def has_unset(request: Any) -> bool:
    """Return whether a result of `request_value` omits a field, at any depth."""
    if type(request) is ObjectFields and request.unset:
        return True
    parts = request.values() if isinstance(request, dict) else request
    return isinstance(request, dict | list) and any(map(has_unset, parts))


def has_bytes(request: Any) -> bool:
    """Return whether a result of `request_value` contains bytes, at any depth."""
    if isinstance(request, dict):
        return any(map(has_bytes, request.values()))
    if isinstance(request, list):
        return any(map(has_bytes, request))
    return type(request) is bytes


def with_unset_where(is_needed: Callable[[Any, Any], bool], request: Any) -> Any:
    """Add omitted fields to the objects in a result of `request_value`, in place, and return it.

    An object gets its omitted fields if `is_needed(without_them, with_them)` is true.
    """
    if type(request) is ObjectFields and request.unset:
        complete = ObjectFields()
        complete.update(request)
        for add in request.unset:
            # A default without a JSON form stays omitted, and the server makes it.
            with suppress(NoJsonForm):
                add(complete)
        if is_needed(request, complete):
            request.update(complete)
        request.unset.clear()
    if isinstance(request, dict | list):
        parts = request.values() if isinstance(request, dict) else request
        for part in parts:
            with_unset_where(is_needed, part)
    return request


def request_value(value: Any) -> Any:
    """Return an input as JSON values and bytes. Raises `ResultNotJson` that names the place."""
    try:
        return _walk(value)
    except RecursionError:
        raise ResultNotJson("$", "nested too deeply, or contains itself") from None
    except NoJsonForm as error:
        raise ResultNotJson(f"${error.path}", error.reason) from None


def json_input(value: Any) -> Any:
    """Return `request_value(value)` for JSON text. NaN, a missing number, is None there. An
    infinity raises `ResultNotJson`.
    """
    return _finite(request_value(value))


def _finite(request: Any) -> Any:
    """Replace each NaN by None, in place. Raises `ResultNotJson` for an infinity."""
    if isinstance(request, float) and not math.isfinite(request):
        if math.isinf(request):
            raise ResultNotJson("$", f"JSON has no number {request}")
        return None
    if isinstance(request, dict | list):
        entries = request.items() if isinstance(request, dict) else enumerate(request)
        for key, part in entries:
            finite = _finite(part)
            if finite is not part:
                request[key] = finite
    return request


def _other(is_in_model: bool, value: Any) -> Any:
    """Convert a value of a class that `json_walker` does not know."""
    walk = _walk_in_model if is_in_model else _walk
    if hasattr(type(value), "get_secret_value"):
        return walk(value.get_secret_value())
    if isinstance(value, Enum):
        return walk(value.value)
    if is_model(value):
        return _object(value, _walk_in_model)
    if is_dataclass(value) and not isinstance(value, type):
        return _object(value, walk)
    if is_in_model and isinstance(value, timedelta):
        # A strict model reads a duration only from text, and not from seconds.
        return to_jsonable_python(value)
    return _parts_or_scalar(value)


def _object(value: Any, walk: Check) -> Any:
    """Convert a model or a dataclass: field by field, or by its own serializer if it needs
    that.
    """
    cls: type = type(value)
    layout = _layout_of(cls)
    if has_lazy_fields(cls):
        with_lists(value)
    as_fields = partial(_fields, value, layout, walk)
    as_dumped = partial(layout.dump, value)
    return _read_as(value, layout.check, as_fields, as_dumped)


def _fields(value: Any, layout: _Layout, walk: Check) -> Any:
    """Convert the fields of an object. Those that need not be sent are noted in `unset`."""
    is_root = getattr(value, "__pydantic_root_model__", False)

    def add(name: str, field_value: Any, written: ObjectFields) -> None:
        field = layout.fields.get(name) or _Field((name,))
        dumped_name = None if is_root else name
        dumped = partial(layout.dump, value, dumped_name)
        try:
            sent = _read_as(field_value, field.check, partial(walk, field_value), dumped)
        except NoJsonForm as error:
            raise NoJsonForm(error.reason, f".{name}{error.path}") from None
        if field.encode is not None:
            sent = field.encode(sent)
        _put(written, field.path, sent)

    written = ObjectFields()
    for name, field_value, is_sent in _items(value, layout, is_root):
        if is_sent:
            add(name, field_value, written)
        else:
            written.unset.append(partial(add, name, field_value))
    return written["root"] if is_root else written


def _items(value: Any, layout: _Layout, is_root: bool) -> Iterator[tuple[str, Any, bool]]:
    """Yield the name and the value of each field, and whether the field has to be sent."""
    if not is_model(value):
        yield from ((field.name, getattr(value, field.name), True) for field in fields(value))
        return
    declared = type(value).__pydantic_fields__
    for name, field_value in vars(value).items():
        if name not in declared:
            continue  # A cached property keeps its value in `vars` too.
        is_set = is_root or name in value.__pydantic_fields_set__
        is_sent = is_set or name in layout.tags or not _is_default(field_value, declared[name])
        yield name, field_value, is_sent
    for name, field_value in (value.__pydantic_extra__ or {}).items():
        yield name, field_value, True


class _BytesKey(str):  # noqa: SLOT000  # Its objects are short-lived.
    """The text that validation reads as a key of type `bytes`."""


@cache
def _warn_of_bytes_keys() -> None:
    text = "keys are sent as text: bytes arrive as such only with a hint like dict[bytes, int]"
    logging.getLogger("holon_actors").warning(text)


def _key(key: Any) -> Any:
    try:
        if type(key) is not bytes:
            return json_key(key)
        _warn_of_bytes_keys()
        return _BytesKey(key.decode())
    except UnicodeDecodeError:
        raise NoJsonForm("bytes as a key must be UTF-8") from None
    except ResultNotJson as error:
        raise NoJsonForm(error.reason) from None


_walker = partial(json_walker, convert_key=_key, keep_nan=True, keep_bytes=True, distinct_keys=True)
_walk = _walker(convert_other=partial(_other, False))
_walk_in_model = _walker(convert_other=partial(_other, True))


def _parts_or_scalar(value: Any) -> Any:
    if isinstance(value, Mapping):
        return dict(value.items())
    if isinstance(value, list | tuple | deque):
        return list(value)
    if isinstance(value, set | frozenset):
        return in_order(value)
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    try:
        return plain(value)
    except ResultNotJson as error:
        raise NoJsonForm(error.reason, error.path.removeprefix("$")) from None


def _is_default(value: Any, field: Any) -> bool:
    """Return whether the server gives an unset field this value. It does not if the value was
    changed in place, or if it is a generated id or time.
    """
    try:
        if field.default_factory is None:
            return bool(value == field.default)
        has_parts = isinstance(value, list | tuple | dict | set | frozenset | deque)
        if not (has_parts or value is None or is_model(value) or is_dataclass(value)):
            # The factory of a scalar is not called, because it might use up the next id.
            return False
        return bool(value == field.default_factory())
    except Exception:  # noqa: BLE001
        # An array has no truth value, and a factory may require the other fields as its argument.
        return False


def _read_as(
    value: Any, check: Check | None, as_walked: Callable[[], Any], as_dumped: Callable[[], Any]
) -> Any:
    """Return the form of a value from which the server's validation makes the same value again.

    The form of `as_walked` is preferred. The form of pydantic's serializer, `as_dumped`, is used if
    the first does not exist, or if only the second passes `check` with an equal result.
    """
    try:
        walked = as_walked()
    except NoJsonForm:
        serialized = as_dumped()
        if serialized is _NOTHING:
            raise
        return serialized
    if check is None or _gives(check, walked, value):
        return walked
    serialized = as_dumped()
    if serialized is not _NOTHING and _gives(check, serialized, value):
        return serialized
    return walked


def _gives(check: Check, sent: Any, value: Any) -> bool:
    """Return whether validating `sent` gives `value`."""
    try:
        duplicate = request_value(sent)  # A validator may change its argument.
        return bool(check(duplicate) == value)
    except Exception:  # noqa: BLE001  # The user's validator may raise anything.
        return False


def _put(container: Any, path: tuple[Any, ...], value: Any) -> None:
    """Put a value where an alias reads it. An integer in the path is the index of a list."""
    step, *rest = path
    if isinstance(container, list):
        container += [None] * (max(step + 1, -step) - len(container))
    if not rest:
        container[step] = value
        return
    inner = container[step] if isinstance(container, list) else container.get(step)
    if inner is None:
        container[step] = [] if isinstance(rest[0], int) else {}
    _put(container[step], tuple(rest), value)


# --- what pydantic knows of a class ---


@dataclass(frozen=True, slots=True)
class _Field:
    """How one field of a model or a dataclass is read."""

    # The key of the field, or the steps of its `AliasPath`.
    path: tuple[Any, ...]
    # The field's validation. It is set only if it may need the form that the serializer writes.
    check: Check | None = None
    # Turns the field's bytes into text, if the field reads them from base64 or hex.
    encode: Check | None = None


@dataclass(frozen=True, slots=True)
class _Layout:
    """How a model or a dataclass is read."""

    fields: Mapping[str, _Field]
    # The fields with one possible value. They are always sent, as a union picks its member by them.
    tags: frozenset[str] = frozenset()
    # The validation of the whole object, if the class has a serializer of its own.
    check: Check | None = None
    serializer: Any = None

    def dump(self, value: Any, name: str | None = None) -> Any:
        """Return what pydantic writes for a field or for a class with a serializer, if anything."""
        is_root = getattr(value, "__pydantic_root_model__", False)
        if self.serializer is None:
            return _NOTHING
        if name is None and self.check is None and not is_root:
            return _NOTHING
        include = None if name is None else {name}
        try:
            dumped = self.serializer.to_python(
                value, mode="json", include=include, by_alias=False, round_trip=True, warnings=False
            )
            return dumped if name is None else dumped[name]
        except PydanticSerializationError, ValueError, TypeError, KeyError:
            return _NOTHING


@lru_cache(1024)
def _layout_of(cls: type) -> _Layout:
    adapter = adapter_of(cls)
    if adapter is None:
        return _Layout({})
    schema: Any = adapter.core_schema
    definitions = schema.get("definitions", [])
    by_ref = {definition["ref"]: definition for definition in definitions}
    has_serializer = False
    config = None
    # Descend through references, validators and the class itself, to the schema with the fields.
    while config is None or schema["type"] in ("function-before", "function-wrap"):
        has_serializer |= "serialization" in schema
        if schema["type"] in _CLASSES:
            config = schema.get("config", {})
        is_root = schema.get("root_model", False)
        schema = by_ref.get(schema.get("schema_ref")) or schema.get("schema")
        if schema is None:  # The class defines a custom schema, which has no fields.
            return _Layout({}, check=adapter.validate_python, serializer=adapter.serializer)
        if is_root:
            schema = {"type": "model-fields", "fields": {"root": {"schema": schema}}}
    named = named_fields(schema)
    return _Layout(
        fields={name: _field_of(name, field, definitions, config) for name, field in named.items()},
        tags=frozenset(name for name, field in named.items() if _is_tag(field["schema"])),
        check=adapter.validate_python if has_serializer else None,
        serializer=adapter.serializer,
    )


def _path_of(name: str, field: Mapping[str, Any], config: Mapping[str, Any]) -> tuple[Any, ...]:
    """Return where validation reads a field. Of several aliases, the shortest path is used."""
    alias = field.get("validation_alias")
    if alias is None or config.get("validate_by_alias") is False:
        return (name,)
    shortest = min(alias_paths(alias), key=len)
    return tuple(shortest)


def _is_tag(schema: Mapping[str, Any]) -> bool:
    """Return whether a field is a `Literal` with one value."""
    return len(schema.get("schema", schema).get("expected", ())) == 1


def _field_of(name: str, field: Mapping[str, Any], definitions: list[Any], config: Any) -> _Field:
    """Return how one field is read, from its part of pydantic's core schema."""
    parts = _own_schemas(field["schema"])
    kinds = {part["type"] for part in parts}
    check = encode = None
    has_serializer = "json" in kinds or any("serialization" in part for part in parts)
    if has_serializer and not kinds.isdisjoint(_READERS):
        schema = {"type": "definitions", "schema": field["schema"], "definitions": definitions}
        check = SchemaValidator(schema, config).validate_python
    mode = config.get("val_json_bytes", "utf8")
    is_text = config.get("ser_json_bytes") == "base64"
    # With `is_text`, the published schema has a string for values too, and not only for keys.
    if "bytes" in kinds and mode != "utf8":
        text = partial(_encoded, mode)
        walker = partial(json_walker, convert_other=text, convert_key=text, keep_nan=True)
        encode = walker(keep_bytes=not is_text)
    return _Field(_path_of(name, field, config), check, encode)


def _encoded(mode: Any, value: Any) -> Any:
    value = value.encode() if type(value) is _BytesKey else value
    return to_jsonable_python(value, bytes_mode=mode) if type(value) is bytes else value


def _own_schemas(schema: dict[str, Any]) -> list[dict[str, Any]]:
    """Return a schema and those within it, without the classes, which have their own layouts."""
    schemas = []

    def visit(part: dict[str, Any]) -> Any:
        if part["type"] in _CLASSES:
            return part
        schemas.append(part)
        return with_parts(part, visit)

    visit(schema)
    return schemas

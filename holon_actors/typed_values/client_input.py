"""An input as a client sends it: the JSON values from which validation makes the same input again.

A result is dumped for a reader. An input is the caller's own value, so secrets and excluded fields
are sent, unset fields are not, and a field has the key by which it is read. A serializer is used
only where validation needs what it writes, as for `Base64Bytes`.
"""

from __future__ import annotations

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
from holon_actors.util.values.core_schemas import with_parts
from holon_actors.util.values.lazy_items import has_lazy_fields, with_lists

_CLASSES = ("model", "dataclass")
_READERS = ("json", "function-before", "function-after", "function-wrap", "function-plain")
_NOTHING: Any = object()

Check = Callable[[Any], Any]


class ObjectFields(dict[str, Any]):
    """The fields of a model or a dataclass. The server's class may have fewer."""

    __slots__ = ("unset",)

    def __init__(self) -> None:
        self.unset: list[Callable[[ObjectFields], None]] = []  # each adds a field that is omitted


def has_unset(sent: Any) -> bool:
    """Return whether `request_value` has omitted a field in what it has returned."""
    if type(sent) is ObjectFields and sent.unset:
        return True
    parts = sent.values() if isinstance(sent, dict) else sent
    return isinstance(sent, dict | list) and any(map(has_unset, parts))


def has_bytes(sent: Any) -> bool:
    """Return whether there are bytes in what `request_value` has returned."""
    parts = sent.values() if isinstance(sent, dict) else sent
    return any(map(has_bytes, parts)) if isinstance(sent, dict | list) else type(sent) is bytes


def with_unset_where(is_needed: Callable[[Any, Any], bool], sent: Any) -> Any:
    """Add the omitted fields to objects in what `request_value` has returned, and return that.
    `is_needed` gets each object without them and with them.
    """
    if type(sent) is ObjectFields and sent.unset:
        whole = ObjectFields()
        whole.update(sent)
        for add in sent.unset:
            with suppress(NoJsonForm):  # then only the server can make this default
                add(whole)
        if is_needed(sent, whole):
            sent.update(whole)
        sent.unset.clear()
    if isinstance(sent, dict | list):
        for part in sent.values() if isinstance(sent, dict) else sent:
            with_unset_where(is_needed, part)
    return sent


def request_value(value: Any, *, keep_nan: bool = False) -> Any:
    """Return an input as JSON values and bytes. Raises `ResultNotJson` that names the place."""
    try:
        return _writer(keep_nan).walk(value)
    except RecursionError:
        raise ResultNotJson("$", "nested too deeply, or contains itself") from None
    except NoJsonForm as error:
        raise ResultNotJson(f"${error.path}", error.reason) from None


def json_input(value: Any) -> Any:
    """Return `request_value(value)` for JSON text. NaN, a missing number, is None there. An
    infinity raises `ResultNotJson`.
    """
    return _finite(request_value(value, keep_nan=True))


def _finite(sent: Any) -> Any:
    if isinstance(sent, float) and not math.isfinite(sent):
        if math.isinf(sent):
            raise ResultNotJson("$", f"JSON has no number {sent}")
        return None
    if isinstance(sent, dict | list):
        for key, part in sent.items() if isinstance(sent, dict) else enumerate(sent):
            if (finite := _finite(part)) is not part:
                sent[key] = finite
    return sent


class _Writer:
    """Converts inputs, with one choice of the options of `request_value`."""

    def __init__(self, keep_nan: bool) -> None:
        walker = partial(
            json_walker, convert_key=_key, keep_nan=keep_nan, keep_bytes=True, distinct_keys=True
        )
        self.walk = walker(convert_other=partial(self._other, False))
        self._walk_in_model = walker(convert_other=partial(self._other, True))

    def _other(self, is_in_model: bool, value: Any) -> Any:
        walk = self._walk_in_model if is_in_model else self.walk
        if hasattr(type(value), "get_secret_value"):
            return walk(value.get_secret_value())
        if isinstance(value, Enum):
            return walk(value.value)
        if is_model(value):
            return self._object(value, self._walk_in_model)
        if is_dataclass(value) and not isinstance(value, type):
            return self._object(value, walk)
        if is_in_model and isinstance(value, timedelta):
            return to_jsonable_python(value)  # a strict model takes no seconds
        return _parts_or_scalar(value)

    def _object(self, value: Any, walk: Check) -> Any:
        cls: type = type(value)
        layout = _layout_of(cls)
        if has_lazy_fields(cls):
            with_lists(value)
        whole = partial(self._fields, value, layout, walk)
        dumped = partial(layout.dump, value)
        return _read_as(value, layout.check, whole, dumped)

    def _fields(self, value: Any, layout: _Layout, walk: Check) -> Any:
        is_root = getattr(value, "__pydantic_root_model__", False)

        def add(name: str, item: Any, found: ObjectFields) -> None:
            field = layout.fields.get(name) or _Field((name,))
            dumped = partial(layout.dump, value, None if is_root else name)
            try:
                sent = _read_as(item, field.check, partial(walk, item), dumped)
            except NoJsonForm as error:
                raise NoJsonForm(error.reason, f".{name}{error.path}") from None
            _put(found, field.path, sent if field.encode is None else field.encode(sent))

        found = ObjectFields()
        for name, item, is_sent in self._items(value, layout, is_root):
            if is_sent:
                add(name, item, found)
            else:
                found.unset.append(partial(add, name, item))
        return found["root"] if is_root else found

    def _items(self, value: Any, layout: _Layout, is_root: bool) -> Iterator[tuple[str, Any, bool]]:
        if not is_model(value):
            yield from ((each.name, getattr(value, each.name), True) for each in fields(value))
            return
        declared = type(value).__pydantic_fields__
        for name, item in vars(value).items():
            if name not in declared:
                continue  # of a cached property
            is_set = is_root or name in value.__pydantic_fields_set__
            yield name, item, is_set or name in layout.tags or not _is_default(item, declared[name])
        yield from ((name, item, True) for name, item in (value.__pydantic_extra__ or {}).items())


_writer = cache(_Writer)


class _BytesKey(str):  # noqa: SLOT000  # it is short-lived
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
            return False  # without a call, which might use up a number
        return bool(value == field.default_factory())
    except Exception:  # noqa: BLE001  # of an array, or of a factory that takes the other fields
        return False


def _read_as(
    value: Any, check: Check | None, own: Callable[[], Any], dumped: Callable[[], Any]
) -> Any:
    """Return the `own` form of a value, or the `dumped` one if only that exists or only that is
    read as the value.
    """
    try:
        found = own()
    except NoJsonForm:
        if (other := dumped()) is _NOTHING:
            raise
        return other
    if check is None or _gives(check, found, value):
        return found
    other = dumped()
    return other if other is not _NOTHING and _gives(check, other, value) else found


def _gives(check: Check, sent: Any, value: Any) -> bool:
    try:
        return bool(check(request_value(sent, keep_nan=True)) == value)  # a validator gets a copy
    except Exception:  # noqa: BLE001  # of a validator of the user's
        return False


def _put(found: Any, path: tuple[Any, ...], value: Any) -> None:
    """Put a value where an alias reads it. An integer in the path is the index of a list."""
    step, *rest = path
    if isinstance(found, list):
        found += [None] * (max(step + 1, -step) - len(found))
    if not rest:
        found[step] = value
        return
    if (found[step] if isinstance(found, list) else found.get(step)) is None:
        found[step] = [] if isinstance(rest[0], int) else {}
    _put(found[step], tuple(rest), value)


# --- what pydantic knows of a class ---


@dataclass(frozen=True, slots=True)
class _Field:
    path: tuple[Any, ...]  # its key, or the steps of an `AliasPath`
    check: Check | None = None  # its validation, if that may need the form of its serializer
    encode: Check | None = None  # replaces its bytes, if it reads those from base64


@dataclass(frozen=True, slots=True)
class _Layout:
    """How a model or a dataclass is read."""

    fields: Mapping[str, _Field]
    tags: frozenset[str] = frozenset()  # fields with one possible value: a union needs them
    check: Check | None = None  # of the whole, if the class has a serializer of its own
    serializer: Any = None

    def dump(self, value: Any, name: str | None = None) -> Any:
        """Return what pydantic writes for a field or for a class with a serializer, if anything."""
        is_root = getattr(value, "__pydantic_root_model__", False)
        if self.serializer is None or (name is None and self.check is None and not is_root):
            return _NOTHING
        include = None if name is None else {name}
        try:
            dumped = self.serializer.to_python(
                value, mode="json", include=include, by_alias=False, round_trip=True, warnings=False
            )
            return dumped if name is None else dumped[name]
        except (PydanticSerializationError, ValueError, TypeError, KeyError):
            return _NOTHING


@lru_cache(1024)
def _layout_of(cls: type) -> _Layout:
    adapter = adapter_of(cls)
    if adapter is None:
        return _Layout({})
    schema: Any = adapter.core_schema
    definitions = schema.get("definitions", [])
    by_ref = {each["ref"]: each for each in definitions}
    has_serializer, config = False, None
    while config is None or schema["type"] in ("function-before", "function-wrap"):
        has_serializer |= "serialization" in schema
        config = schema.get("config", {}) if schema["type"] in _CLASSES else config
        is_root = schema.get("root_model", False)
        schema = by_ref.get(schema.get("schema_ref")) or schema.get("schema")
        if schema is None:  # the class has a schema of its own
            return _Layout({}, check=adapter.validate_python, serializer=adapter.serializer)
        if is_root:
            schema = {"type": "model-fields", "fields": {"root": {"schema": schema}}}
    listed = schema.get("fields", {})
    named = listed if isinstance(listed, dict) else {each["name"]: each for each in listed}
    return _Layout(
        {name: _field_of(name, each, definitions, config) for name, each in named.items()},
        frozenset(name for name, each in named.items() if _is_tag(each["schema"])),
        adapter.validate_python if has_serializer else None,
        adapter.serializer,
    )


def _path_of(name: str, field: Mapping[str, Any], config: Mapping[str, Any]) -> tuple[Any, ...]:
    alias = field.get("validation_alias")
    if alias is None or config.get("validate_by_alias") is False:
        return (name,)
    if isinstance(alias, str):
        return (alias,)
    return tuple(min(alias if isinstance(alias[0], list) else [alias], key=len))


def _is_tag(schema: Mapping[str, Any]) -> bool:
    return len(schema.get("schema", schema).get("expected", ())) == 1


def _field_of(name: str, field: Mapping[str, Any], definitions: list[Any], config: Any) -> _Field:
    parts = _own_schemas(field["schema"])
    kinds = {each["type"] for each in parts}
    check = encode = None
    has_serializer = "json" in kinds or any("serialization" in each for each in parts)
    if has_serializer and not kinds.isdisjoint(_READERS):
        schema = {"type": "definitions", "schema": field["schema"], "definitions": definitions}
        check = SchemaValidator(schema, config).validate_python
    mode, is_text = config.get("val_json_bytes", "utf8"), config.get("ser_json_bytes") == "base64"
    if "bytes" in kinds and mode != "utf8":  # with `is_text`, the schema has a string for values
        text = partial(_encoded, mode)
        walker = partial(json_walker, convert_other=text, convert_key=text, keep_nan=True)
        encode = walker(keep_bytes=not is_text)
    return _Field(_path_of(name, field, config), check, encode)


def _encoded(mode: Any, value: Any) -> Any:
    value = value.encode() if type(value) is _BytesKey else value
    return to_jsonable_python(value, bytes_mode=mode) if type(value) is bytes else value


def _own_schemas(schema: dict[str, Any]) -> list[dict[str, Any]]:
    """Return a schema and those within it, without the classes, which have their own layouts."""
    found = []

    def visit(part: dict[str, Any]) -> Any:
        if part["type"] in _CLASSES:
            return part
        found.append(part)
        return with_parts(part, visit)

    visit(schema)
    return found

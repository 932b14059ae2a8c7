"""Decides what is shown of the fields of a dataclass or a pydantic model.

A caller gets no field with `exclude=True`, and of a field with a serializer only what that returns.
An operator, who reads the dashboard, commands and logs, also gets no field with `repr=False`.
"""

from __future__ import annotations

import dataclasses
import json
import sys
from collections import deque
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, Literal, NamedTuple, Optional

from holon_actors.util.core_schemas import schemas_in
from holon_actors.util.secret_types import MASK

Audience = Literal["caller", "operator"]

_RECORDS = ("model", "dataclass")
_STORED_MAX = 64 << 10  # characters of what a serializer returns


class Hidden(NamedTuple):
    """What one value hides. It is stored with the value, for readers that lack its class."""

    excluded: Collection[str] = ()
    not_in_repr: Collection[str] = ()
    serialized: Mapping[str, Any] = {}

    def shown(self, fields: dict[str, Any], audience: Audience) -> dict[str, Any]:
        """Return the fields of the value that an audience gets."""
        found = {name: item for name, item in fields.items() if name not in self.excluded}
        found |= self.serialized
        left_out = self.not_in_repr if audience == "operator" else ()
        return {name: item for name, item in found.items() if name not in left_out}


class HiddenFields:
    """The fields that a class hides. Each class within it answers for its own."""

    def __init__(self, cls: Any) -> None:
        declared = _declared(cls)
        self.not_in_repr = [name for name, each in declared.items() if not each.repr]
        self.excluded = [n for n, each in declared.items() if getattr(each, "exclude", 0) is True]
        self.serialized: list[str] = []
        self.hinted: dict[str, tuple[type, ...]] = {}  # the records that a model's fields declare
        self._is_whole = False  # one serializer writes all fields
        with suppress(Exception):  # pydantic cannot describe the class, so it has no serializers
            if "pydantic" in sys.modules and not cls.__module__.startswith("holon_actors."):
                self._read_schema(cls)

    def _read_schema(self, cls: Any) -> None:
        from pydantic import TypeAdapter  # noqa: PLC0415 - it is optional

        self._adapter = TypeAdapter(Optional[cls], config={"arbitrary_types_allowed": True})  # noqa: UP045
        parts = list(schemas_in(self._adapter.core_schema))
        definitions = {each["ref"]: each for each in parts if "ref" in each}
        own = next(each for each in parts if each["type"] in _RECORDS and each["cls"] is cls)
        if own.get("root_model") and (classes := _records_in(own["schema"], definitions)):
            self.hinted = {"root": classes}
        if own.get("root_model") or "serialization" in own:
            self._is_whole = _hides(own, {}) or _hides(own["schema"], definitions)
            self.serialized = [*_declared(cls)] if self._is_whole else []
            return
        found = next(each["fields"] for each in schemas_in(own["schema"]) if "fields" in each)
        fields = found if isinstance(found, dict) else {each["name"]: each for each in found}
        if own["type"] == "model":
            self.hinted = {n: c for n in fields if (c := _records_in(fields[n], definitions))}
        self.excluded = [n for n, each in fields.items() if each.get("serialization_exclude")]
        kept = (name for name in fields if name not in self.excluded)
        self.serialized = [name for name in kept if _hides(fields[name], definitions)]

    def of(self, value: Any) -> Hidden:
        """Return what a value hides. Raises what its serializers raise."""
        if not self.serialized:
            return Hidden(self.excluded, self.not_in_repr, {})
        written = self._written(value, None if self._is_whole else set(self.serialized))
        written = written if isinstance(written, dict) else {"root": written}
        extra = getattr(value, "__pydantic_extra__", None) if self._is_whole else None
        absent = [name for name in (*self.serialized, *(extra or ())) if name not in written]
        return Hidden([*self.excluded, *absent], self.not_in_repr, written)

    def to_store(self, value: Any) -> Hidden:
        """Return what a value hides, with a mask if a serializer fails or returns too much."""
        if not self.serialized:
            return self.of(value)
        with suppress(Exception):  # of the user's serializer
            found = self.of(value)
            if len(json.dumps(found.serialized, ensure_ascii=False)) <= _STORED_MAX:
                quiet = [name for name in found.serialized if self._may_reveal(value, name)]
                return found._replace(not_in_repr=[*self.not_in_repr, *quiet])
        return Hidden(self.excluded, self.not_in_repr, dict.fromkeys(self.serialized, MASK))

    def _may_reveal(self, value: Any, name: str) -> bool:
        """Return whether a serializer had a field with `repr=False` to write under this name."""
        if not self._is_whole or (self.not_in_repr and name in _declared(type(value))):
            value = getattr(value, name)
        found = (hidden_fields(cls) for cls in _classes_in(value, set(), is_deep=True))
        return any(each and each.not_in_repr for each in found)

    def narrowed(self, model: Any) -> dict[str, Any]:
        """Return the fields that hold subclasses of their hints, without what those add."""
        found = {}
        for name, hinted in self.hinted.items():
            classes = _classes_in(getattr(model, name, None), set(), is_deep=False)
            if any(cls not in hinted and issubclass(cls, hinted) for cls in classes):
                found[name], only = MASK, None if model.__pydantic_root_model__ else {name}
                with suppress(Exception):  # of the user's serializer
                    written = self._written(model, only)
                    found[name] = written[name] if only else written
        return found

    def _written(self, value: Any, names: set[str] | None) -> Any:
        return self._adapter.dump_python(
            value, mode="json", include=names, by_alias=False, warnings=False
        )


def _classes_in(value: Any, seen: set[int], *, is_deep: bool) -> Iterator[type]:
    """Yield the classes of the records in a value. With `is_deep`, also of those within records."""
    if isinstance(value, str | int | float | None) or id(value) in seen:
        return
    seen.add(id(value))
    cls: type = type(value)
    items: Any = value.values() if isinstance(value, Mapping) else ()
    if isinstance(value, list | tuple | set | frozenset | deque):
        items = value
    elif dataclasses.is_dataclass(cls) or hasattr(cls, "__pydantic_root_model__"):
        yield cls
        items = [getattr(value, name, None) for name in _declared(cls) if is_deep]
    for item in items:
        yield from _classes_in(item, seen, is_deep=is_deep)


def _records_in(schema: Any, definitions: dict[str, Any]) -> tuple[type, ...]:
    parts = _outside_of_records(schema, dict(definitions))
    return tuple(each["cls"] for each in parts if each["type"] in _RECORDS)


def _declared(cls: Any) -> dict[str, Any]:
    if dataclasses.is_dataclass(cls):
        return {each.name: each for each in dataclasses.fields(cls)}
    return dict(cls.model_fields)


def _hides(schema: Any, definitions: dict[str, Any]) -> bool:
    """Return whether a schema has an exclusion or a serializer of the user's."""
    for each in _outside_of_records(schema, dict(definitions)):
        function = each.get("serialization", {}).get("function")
        if function and not str(getattr(function, "__module__", "")).startswith("pydantic"):
            return True
        if each.get("serialization_exclude") or each.get("serialization_exclude_if"):
            return True
    return False


def _outside_of_records(schema: Any, definitions: dict[str, Any]) -> Iterator[Any]:
    for each in schemas_in(schema, leaves=_RECORDS):
        yield each
        if named := definitions.pop(each.get("schema_ref", ""), None):
            yield from _outside_of_records(named, definitions)


@lru_cache(1024)
def hidden_fields(cls: type) -> HiddenFields | None:
    """Return what a dataclass or a model hides, or None if that is nothing."""
    found = HiddenFields(cls)
    is_needed = found.excluded or found.not_in_repr or found.serialized or found.hinted
    return found if is_needed else None


def shown_fields(value: Any, audience: Audience = "caller") -> dict[str, Any]:
    """Return the fields of a dataclass or a model that an audience gets. For a caller, it raises
    what a serializer raises.
    """
    cls: type = type(value)
    fields = {name: getattr(value, name) for name in _declared(cls) if hasattr(value, name)}
    fields |= getattr(value, "__pydantic_extra__", None) or {}
    if (hidden := hidden_fields(cls)) is None:
        return fields
    return (hidden.of if audience == "caller" else hidden.to_store)(value).shown(fields, audience)

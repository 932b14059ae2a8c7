"""Tells whether a result can go to pydantic's serializer as it is.

The serializer notices most values of other types. But outside of unions it takes an object of any
class for a model, and any dict for a typed dict, and leaves out the fields that it does not find.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import repeat
from typing import Any

from holon_actors.typed_values.result_fitting import ResultFitting
from holon_actors.util.core_schemas import is_required, item_schemas

__all__ = ["direct_check"]

Schema = Mapping[str, Any]
Check = Callable[[Any], bool]


def direct_check(fitting: ResultFitting) -> Check:
    """Return a quick test of whether the records in a value are of their declared classes. It may
    raise for a value of another shape.
    """
    return _Checks(fitting).of(fitting.root) or (lambda _: True)


class _Checks:
    def __init__(self, fitting: ResultFitting) -> None:
        self._fitting = fitting
        self._of_records: dict[int, Check] = {}
        self._flat: dict[Check, Any] = {}  # classes, by the checks that are only `isinstance`

    def of(self, schema: Schema) -> Check | None:
        """Return the check of a schema, or None if it needs none."""
        schema = self._fitting.innermost(schema)
        if schema["type"] in ("model", "dataclass", "typed-dict"):
            key = id(schema)
            if key not in self._of_records:
                self._of_records[key] = lambda value: self._of_records[key](value)  # noqa: PLW0108  # for a type that refers to itself
                self._of_records[key] = self._record(schema)
            return self._of_records[key]
        if "values_schema" in schema:
            each = self._each(schema["values_schema"])
            return each and (lambda value: value is None or each(value.values()))
        if isinstance(schema.get("items_schema"), dict):
            return self._each(schema["items_schema"])
        if schema["type"] in ("tuple", "named-tuple"):
            is_variadic = schema.get("variadic_item_index") is not None
            return self._each(schema["items_schema"][0]) if is_variadic else self._tuple(schema)
        return None

    def _each(self, schema: Schema) -> Check | None:
        check = self.of(schema)
        if check is None:
            return None
        classes = self._flat.get(check)

        def check_each(items: Any) -> bool:
            if items is None:
                return True
            len(items)  # raises for an iterator, which the check would use up
            return all(map(isinstance, items, repeat(classes)) if classes else map(check, items))

        return check_each

    def _tuple(self, schema: Schema) -> Check | None:
        parts = self._parts(dict(enumerate(item_schemas(schema, 0))))
        if not parts:
            return None
        return lambda value: value is None or all(check(value[at]) for at, check in parts)

    def _parts(self, schemas: Mapping[Any, Schema]) -> list[tuple[Any, Check]]:
        return [(key, check) for key, each in schemas.items() if (check := self.of(each))]

    def _record(self, schema: Schema) -> Check:
        if schema.get("root_model"):
            parts = self._parts({"root": schema["schema"]})
        else:
            fields = self._fitting.fields_of(schema)
            parts = self._parts({name: field["schema"] for name, field in fields.items()})
            if schema["type"] == "typed-dict":
                return _keys_check({name for name in fields if is_required(fields[name])}, parts)
        cls = schema["cls"]

        def check_object(value: Any) -> bool:
            if not isinstance(value, cls):
                return value is None
            for name, check in parts:  # noqa: SIM110  # twice as fast as `all`
                if not check(getattr(value, name)):
                    return False
            return True

        if not parts:
            self._flat[check_object] = cls, type(None)
        return check_object


def _keys_check(required: set[str], parts: list[tuple[Any, Check]]) -> Check:
    def check_keys(value: Any) -> bool:
        if not isinstance(value, dict):
            return value is None
        for name, check in parts:
            if not check(value.get(name)):
                return False
        return value.keys() >= required

    return check_keys

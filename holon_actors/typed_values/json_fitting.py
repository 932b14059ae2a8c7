"""Follows a JSON value along the type that it is for, without running code of the user.

The type is a core schema of pydantic. Where it asks for a `Decimal` or for bytes, the value gets
all its digits, or its bytes; elsewhere numbers and texts become plain ones. Keys that no field
takes are noted. In a union, the value belongs to the member that leaves the fewest keys over, and
then to the one that changes the fewest numbers and texts.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal, InvalidOperation
from itertools import count, repeat
from typing import Any

from holon_actors.typed_values.hint_checks import adapter_of, check_of
from holon_actors.typed_values.json_records import ANY, RECORDS, RecordSchema, record_of
from holon_actors.typed_values.json_values import MARK, JsonFloat, bytes_of, without_marks
from holon_actors.util.values.core_schemas import choices_of

Path = tuple[Any, ...]  # (the path of the parent, a key or an index); () is the whole value
Schema = Mapping[str, Any]

_NO_CONFIG: Schema = {}
_SIMPLE = frozenset({int, float, bool, type(None)})
MISFIT: Any = object()  # the value is of another kind than the type

# Schemas that check or change what another one accepts, with the key of that one.
_INNER = {
    "custom-error": "schema",
    "dataclass": "schema",
    "default": "schema",
    "function-after": "schema",
    "json-or-python": "json_schema",
    "lax-or-strict": "lax_schema",
    "model": "schema",
    "nullable": "schema",
}
_SCALARS = frozenset(
    {"bool", "bytes", "complex", "date", "datetime", "decimal", "enum", "int", "literal"}
    | {"multi-host-url", "none", "str", "time", "timedelta", "url", "uuid"}
)


class Fitting:
    """The state of one walk.

    `unknown` lists the keys that no field takes, each with the fields that were not given and
    with whether an engine keeps it all the same.
    """

    def __init__(self, *, exact: bool = True) -> None:
        # Without `exact` there are no numbers and texts to replace.
        self._plain = without_marks if exact else _as_it_is
        self._simple = _SIMPLE if exact else _SIMPLE | {str}
        self.unknown: list[tuple[Path, str, tuple[str, ...], bool]] = []
        self._in_model = False
        self._changes = 0
        self._definitions: dict[str, Schema] = {}
        self._records: dict[tuple[int, int], tuple[RecordSchema, Schema]] = {}

    def fit(self, schema: Schema, value: Any, path: Path = (), config: Schema = _NO_CONFIG) -> Any:
        """Return the value for `schema`, or `MISFIT`."""
        if _is_simple(value):
            return value
        place = id(schema), id(config)
        if place in self._records:
            return self._record(*self._records[place], value, path)
        schema, config = _innermost(schema, config)
        kind = schema["type"]
        if kind in RECORDS:
            self._records[place] = record_of(schema, config), config
            return self._record(*self._records[place], value, path)
        match kind:
            case "input":
                chosen = schema.get(type(value).__name__, schema["other"])
                return self.fit(chosen, value, path, config)
            case "definitions":
                self._definitions |= {each["ref"]: each for each in schema["definitions"]}
                return self.fit(schema["schema"], value, path, config)
            case "definition-ref":
                return self.fit(self._definitions[schema["schema_ref"]], value, path, config)
            case "union" | "tagged-union":
                return self._union(_choices_for(schema, value), value, path, config)
            case "every":
                return self._every(schema["choices"], value, path)
            case "function-before" | "function-wrap":
                return self._behind_function(schema, value, path, config)
            case "chain":
                return self.fit(schema["steps"][0], value, path, config)
        if type(value) in (dict, list):
            return self._container(schema, value, path, config)
        return self._leaf(schema, value)

    def _leaf(self, schema: Schema, value: Any) -> Any:
        """Fit a `JsonFloat` or a marked text."""
        kind = schema["type"]
        if "items_schema" in schema or "values_schema" in schema:
            return MISFIT
        if type(value) is JsonFloat and kind == "decimal":
            self._changes += 1
            try:
                return Decimal(value.text)
            except InvalidOperation:  # the exponent is too large: the check rejects the text
                return value.text
        if type(value) is str and kind == "bytes":
            return bytes_of(value)
        self._changes += 2 * (kind in _SCALARS)
        return self._plain(value)

    def _container(self, schema: Schema, value: Any, path: Path, config: Schema) -> Any:
        if schema["type"] in _SCALARS or schema["type"] == "float":
            return MISFIT
        items, values = schema.get("items_schema"), schema.get("values_schema")
        if items is None and values is None:
            return self._plain(value)
        if type(value) is dict:
            if values is None:
                return MISFIT
            if any(map(_is_marked, value)):
                keys = schema.get("keys_schema", ANY)
                value = {self.fit(keys, key): item for key, item in value.items()}
            wanted = zip(value, value.values(), repeat(values), strict=False)
            return self._items(value, wanted, path, config)
        if items is None:
            return MISFIT
        schemas = (
            [items] * len(value)
            if isinstance(items, Mapping)
            else _spread(items, schema, len(value))
        )
        return self._list(schemas, value, path, config)

    def _record(self, record: RecordSchema, config: Schema, value: Any, path: Path) -> Any:
        fields = record.fields
        if type(value) is not dict:
            if type(value) is not list:
                return MISFIT
            schemas = list(fields.values())
            return self._list(schemas, value, path, config) if record.positional else MISFIT
        if not fields.keys() >= value.keys():
            value = {self._plain(key): item for key, item in value.items()}
            if record.others is None:
                free = tuple(key for key in fields if key not in value)
                kept = record.is_open and not self._in_model
                self.unknown += [(path, key, free, kept) for key in value if key not in fields]
        if not record.required <= value.keys():
            return MISFIT
        if self._simple.issuperset(map(type, value.values())):  # the common case, and fast
            return value
        others = record.others or ANY
        wanted = [(key, item, fields.get(key, others)) for key, item in value.items()]
        outer, self._in_model = self._in_model, self._in_model or record.is_model
        found = self._items(value, wanted, path, config)
        self._in_model = outer
        return found

    def _list(self, schemas: Sequence[Any], value: list[Any], path: Path, config: Schema) -> Any:
        if len(schemas) < len(value):
            return MISFIT
        return self._items(value, zip(count(), value, schemas, strict=False), path, config)

    def _items(
        self,
        value: Any,
        wanted: Iterable[tuple[int | str, Any, Schema]],
        path: Path,
        config: Schema,
    ) -> Any:
        """Return a list or dict with each item fitted; `wanted` has key, item and schema of all.

        It is `value` itself if nothing changes.
        """
        found = value
        for key, item, schema in wanted:
            if _is_simple(item):
                continue
            fitted = self.fit(schema, item, (path, key), config)
            if fitted is MISFIT:
                return MISFIT
            if fitted is not item:
                found = value.copy() if found is value else found
                found[key] = fitted
        return found

    def _union(self, choices: Iterable[Schema], value: Any, path: Path, config: Schema) -> Any:
        before, changes = self.unknown, self._changes
        best: tuple[int, int, list[Any], Any] | None = None
        for choice in choices:
            self.unknown, self._changes = [], 0
            found = self.fit(choice, value, path, config)
            cost = len(self.unknown), self._changes
            if found is not MISFIT and (best is None or cost < best[:2]):
                best = (*cost, self.unknown, found)
        self.unknown, self._changes = before, changes
        if best is None:
            return MISFIT
        self._changes += best[1]
        self.unknown += best[2]
        return best[3]

    def _every(self, choices: Sequence[Schema], value: Any, path: Path) -> Any:
        """Fit the one input of several branches: a key is unknown if all of them drop it."""
        before = self.unknown
        found, dropped = [], []
        for choice in choices:
            self.unknown, self._changes = [], 0
            fitted = self.fit(choice, value, path)
            found.append((self._changes, fitted))
            dropped.append(self.unknown)
        self.unknown = before
        if any(each != found[0] or each[1] is MISFIT for each in found):
            return self._plain(value)
        everywhere = [{(at, key) for at, key, *_ in keys} for keys in dropped]
        self.unknown += [
            each for each in dropped[0] if all(each[:2] in keys for keys in everywhere)
        ]
        return found[0][1]

    def _behind_function(self, schema: Schema, value: Any, path: Path, config: Schema) -> Any:
        """Fit what a validator gets first. One that the user wrote may take any key."""
        before = list(self.unknown)
        found = self.fit(schema["schema"], value, path, config)
        function = schema["function"]["function"]
        module = getattr(getattr(function, "func", function), "__module__", None) or ""
        if not module.startswith("pydantic."):
            self.unknown = before
            return self._plain(value) if found is MISFIT else found
        return found


def from_json(hint: Any, value: Any) -> Any:
    """Return a JSON value as the type `hint` has it. The value may have `JsonFloat`s and marked
    texts in it. A hint that pydantic cannot check accepts any value.

    Raises ValueError, which is pydantic's ValidationError.
    """
    adapter = adapter_of(hint, any_class=True)
    fitted = MISFIT if adapter is None else Fitting().fit(adapter.core_schema, value)
    return check_of(hint)(without_marks(value) if fitted is MISFIT else fitted)


def _innermost(schema: Schema, config: Schema) -> tuple[Schema, Schema]:
    """Return the schema within those that only check or change its values, and its settings."""
    while schema["type"] in _INNER:
        config = schema.get("config", config)
        schema = schema[_INNER[schema["type"]]]
    return schema, schema.get("config", config)


def _as_it_is(value: Any) -> Any:
    return value


def _is_simple(value: Any) -> bool:
    """Return whether the value is the same for all types."""
    kind = type(value)
    return kind in _SIMPLE or (kind is str and not value.startswith(MARK))


def _is_marked(value: Any) -> bool:
    return type(value) is str and value.startswith(MARK)


def _spread(items: Sequence[Schema], schema: Schema, size: int) -> list[Schema]:
    """Return the schemas for the `size` values of a tuple."""
    schemas, variadic = list(items), schema.get("variadic_item_index")
    if variadic is not None:
        schemas[variadic : variadic + 1] = [schemas[variadic]] * (size - len(schemas) + 1)
    return schemas


def _choices_for(schema: Schema, value: Any) -> Iterable[Schema]:
    choices = schema["choices"]
    if isinstance(choices, dict):  # by the value of a key that is called the discriminator
        tag = schema["discriminator"]
        given = value.get(tag) if type(value) is dict and isinstance(tag, str) else None
        if type(given) is str and given in choices:
            return [choices[given]]
    return choices_of(schema)

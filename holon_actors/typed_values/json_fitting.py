"""Prepares a JSON value for its type, without running code of the user.

To *fit* a value is to walk it together with its core schema. Where the schema asks for a `Decimal`
or for bytes, the value gets all its digits, or its bytes (see `json_values`). Elsewhere numbers and
texts become plain ones. Keys that no field takes are noted, so that commands can warn of them.

In a union, the value belongs to the member that leaves the fewest keys over, and then to the one
that changes the fewest numbers and texts.

Two types of schema are Holon's own, from `flows.signatures.json_input`: "input" has a schema for
each class of value, and "every" has one for each branch of a `parallel`.

A *marked text* is a string that stands for bytes: their base64 behind `json_values.MARK`.

A *core schema* is the nested dicts into which pydantic translates a type hint. A *struct* is a type
with named fields, such as a model. A `JsonFloat` is a float that also keeps the digits of its JSON
text.
"""

from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal, InvalidOperation
from itertools import count, repeat
from typing import Any

from holon_actors.typed_values.hint_checks import adapter_of, check_of
from holon_actors.typed_values.json_structs import ANY, STRUCTS, StructSchema, struct_of
from holon_actors.typed_values.json_values import MARK, JsonFloat, bytes_of, without_marks
from holon_actors.util.values.core_schemas import choices_of, item_schemas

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

    After `fit`, `unknown` has an entry for each key that no field takes: the path of its object,
    the key, the fields that the object leaves out, and whether an engine keeps the key anyway.
    """

    def __init__(self, *, exact: bool = True) -> None:
        # Without `exact` there are no numbers and texts to replace.
        self._plain = without_marks if exact else _as_it_is
        self._simple = _SIMPLE if exact else _SIMPLE | {str}
        self.unknown: list[tuple[Path, str, tuple[str, ...], bool]] = []
        # True while the walk is within a pydantic model, where undeclared keys are never kept.
        self._in_model = False
        # The cost of the conversions so far, by which a union picks its member.
        self._changes = 0
        self._definitions: dict[str, Schema] = {}
        # A cache of each struct and its config, by the ids of the schema and config that led to it.
        self._structs: dict[tuple[int, int], tuple[StructSchema, Schema]] = {}

    def fit(self, schema: Schema, value: Any, path: Path = (), config: Schema = _NO_CONFIG) -> Any:
        """Return the value for `schema`, or `MISFIT`."""
        if _is_simple(value):
            return value
        cache_key = id(schema), id(config)
        if cache_key in self._structs:
            return self._struct(*self._structs[cache_key], value, path)
        schema, config = _innermost(schema, config)
        kind = schema["type"]
        if kind in STRUCTS:
            self._structs[cache_key] = struct_of(schema, config), config
            return self._struct(*self._structs[cache_key], value, path)
        match kind:
            case "input":
                chosen = schema.get(type(value).__name__, schema["other"])
                return self.fit(chosen, value, path, config)
            case "definitions":
                self._definitions |= {
                    definition["ref"]: definition for definition in schema["definitions"]
                }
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
            except InvalidOperation:  # The exponent is too large. The check will reject the text.
                return value.text
        if type(value) is str and kind == "bytes":
            return bytes_of(value)
        if kind in _SCALARS:
            self._changes += 2  # In a union, this member loses to one that keeps the digits.
        return self._plain(value)

    def _container(self, schema: Schema, value: Any, path: Path, config: Schema) -> Any:
        """Fit a list or a dict to a schema that is no struct."""
        if schema["type"] in _SCALARS or schema["type"] == "float":
            return MISFIT
        items = schema.get("items_schema")
        values = schema.get("values_schema")
        if items is None and values is None:
            return self._plain(value)
        if type(value) is dict:
            if values is None:
                return MISFIT
            if any(map(_is_marked, value)):
                keys = schema.get("keys_schema", ANY)
                value = {self.fit(keys, key): item for key, item in value.items()}
            entries = zip(value, value.values(), repeat(values), strict=False)
            return self._items(value, entries, path, config)
        if items is None:
            return MISFIT
        has_fixed_length = isinstance(items, list) and schema.get("variadic_item_index") is None
        schemas = items if has_fixed_length else item_schemas(schema, len(value))
        return self._list(schemas, value, path, config)

    def _struct(self, struct: StructSchema, config: Schema, value: Any, path: Path) -> Any:
        """Fit a value to a struct, and note the keys that no field takes."""
        fields = struct.fields
        if type(value) is not dict:
            if type(value) is not list:
                return MISFIT
            schemas = list(fields.values())
            return self._list(schemas, value, path, config) if struct.positional else MISFIT
        if not fields.keys() >= value.keys():
            value = {self._plain(key): item for key, item in value.items()}
            if struct.others is None:
                unused_fields = tuple(key for key in fields if key not in value)
                is_kept = struct.is_open and not self._in_model
                self.unknown += [
                    (path, key, unused_fields, is_kept) for key in value if key not in fields
                ]
        if not struct.required <= value.keys():
            return MISFIT
        # Most structs have only simple values, which need no fitting.
        if self._simple.issuperset(map(type, value.values())):
            return value
        extra_schema = struct.others or ANY
        entries = [(key, item, fields.get(key, extra_schema)) for key, item in value.items()]
        outer = self._in_model
        self._in_model = self._in_model or struct.is_model
        fitted = self._items(value, entries, path, config)
        self._in_model = outer
        return fitted

    def _list(self, schemas: Sequence[Any], value: list[Any], path: Path, config: Schema) -> Any:
        if len(schemas) < len(value):
            return MISFIT
        return self._items(value, zip(count(), value, schemas, strict=False), path, config)

    def _items(
        self,
        value: Any,
        entries: Iterable[tuple[int | str, Any, Schema]],
        path: Path,
        config: Schema,
    ) -> Any:
        """Return a list or dict with each item fitted, or `value` itself if nothing changes.

        `entries` has the key or index, the item and the schema of every item.
        """
        result = value
        for key, item, schema in entries:
            if _is_simple(item):
                continue
            fitted = self.fit(schema, item, (path, key), config)
            if fitted is MISFIT:
                return MISFIT
            if fitted is not item:
                if result is value:
                    result = value.copy()
                result[key] = fitted
        return result

    def _union(self, choices: Iterable[Schema], value: Any, path: Path, config: Schema) -> Any:
        """Try each member with fresh counts, and keep the outcome of the cheapest."""
        unknown_before = self.unknown
        changes_before = self._changes
        best_cost: tuple[int, int] | None = None
        best_unknown: list[Any] = []
        best_value = MISFIT
        for choice in choices:
            self.unknown = []
            self._changes = 0
            fitted = self.fit(choice, value, path, config)
            cost = len(self.unknown), self._changes
            if fitted is MISFIT:
                continue
            if best_cost is None or cost < best_cost:
                best_cost = cost
                best_unknown = self.unknown
                best_value = fitted
        self.unknown = unknown_before
        self._changes = changes_before
        if best_cost is not None:
            _, best_changes = best_cost
            self._changes += best_changes
            self.unknown += best_unknown
        return best_value

    def _every(self, choices: Sequence[Schema], value: Any, path: Path) -> Any:
        """Fit the one input of several branches: a key is unknown if all of them drop it."""
        before = self.unknown
        outcomes = []
        dropped = []
        for choice in choices:
            self.unknown = []
            self._changes = 0
            fitted = self.fit(choice, value, path)
            outcomes.append((self._changes, fitted))
            dropped.append(self.unknown)
        self.unknown = before
        _, first_value = outcomes[0]
        if first_value is MISFIT or any(outcome != outcomes[0] for outcome in outcomes):
            return self._plain(value)  # The branches disagree, so each converts the value itself.
        places_by_branch = [{(parent, key) for parent, key, *_ in keys} for keys in dropped]
        for entry in dropped[0]:
            parent, key, *_ = entry
            if all((parent, key) in places for places in places_by_branch):
                self.unknown.append(entry)
        return first_value

    def _behind_function(self, schema: Schema, value: Any, path: Path, config: Schema) -> Any:
        """Fit a value that a validator function sees before the schema does. If that is the user's
        own validator, it may use any key, so no key is noted as unknown.
        """
        before = list(self.unknown)
        fitted = self.fit(schema["schema"], value, path, config)
        function = schema["function"]["function"]
        module = getattr(getattr(function, "func", function), "__module__", None) or ""
        if not module.startswith("pydantic."):
            self.unknown = before
            return self._plain(value) if fitted is MISFIT else fitted
        return fitted


def from_json(hint: Any, value: Any) -> Any:
    """Return a JSON value as the type `hint` has it. The value may have `JsonFloat`s and marked
    texts in it. A hint that pydantic cannot check accepts any value.

    Raises ValueError, which is pydantic's ValidationError.
    """
    adapter = adapter_of(hint, any_class=True)
    fitted = MISFIT if adapter is None else Fitting().fit(adapter.core_schema, value)
    if fitted is MISFIT:
        fitted = without_marks(value)
    return check_of(hint)(fitted)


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


def _choices_for(schema: Schema, value: Any) -> Iterable[Schema]:
    choices = schema["choices"]
    # A tagged union picks its member by the value of one key, the discriminator.
    if isinstance(choices, dict):
        tag = schema["discriminator"]
        tag_value = value.get(tag) if type(value) is dict and isinstance(tag, str) else None
        if type(tag_value) is str and tag_value in choices:
            return [choices[tag_value]]
    return choices_of(schema)

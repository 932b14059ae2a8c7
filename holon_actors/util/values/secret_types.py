"""Finds pydantic's secrets in a core schema, and masks them in values that are not validated yet.

Before validation a secret is a plain string. Of a value whose type has a secret, only the parts
that are known to be something else are kept: a misspelled key may hold the secret, too.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from holon_actors.util.values.core_schemas import alias_paths, choices_of, named_fields, schemas_in

MASK = "**********"

Schema = Mapping[str, Any]
Path = list[str | int]

# These pass a value on to the schema inside them as it is.
_WRAPPERS = ("default", "nullable", "definitions", "function-after", "model", "dataclass")
_STRUCTS = ("typed-dict", "model-fields", "dataclass-args")
_SEQUENCES = list, tuple, set, frozenset
_PLAIN = (str, bytes, bytearray, int, float, Mapping, *_SEQUENCES)


def secret_type(schema: Schema) -> SecretType | None:
    """Return the type of a core schema if it has a secret at any depth, else None."""
    has_secret = any(map(_is_secret, schemas_in(schema, serializers=True)))
    return SecretType(schema) if has_secret else None


class SecretType:
    """A type that has a `SecretStr`, `SecretBytes` or `Secret` in it. The `hidden` parts of its
    schema count as secrets too.
    """

    def __init__(self, schema: Schema, hidden: Iterable[Schema] = ()) -> None:
        self._schema = schema
        self._hidden_ids = frozenset(map(id, hidden))
        parts = list(schemas_in(schema, serializers=True))
        self._definitions = {part["ref"]: part for part in parts if "ref" in part}
        self.has_secret = any(map(_is_secret, parts))  # It is False for only `hidden` parts.
        self._is_private: dict[int, bool] = {}  # by the id of a schema
        structs = (part for part in parts if part["type"] in _STRUCTS)
        self.field_names = frozenset(key for struct in structs for key, _ in _fields_of(struct))

    def masked(self, value: Any) -> Any:
        """Return a value with `MASK` for each part that may be a secret. Objects of other classes
        than those of JSON stay: pydantic's secrets mask themselves.
        """
        try:
            return self._masked(self._schema, value)
        except RecursionError:
            return MASK

    def _masked(self, schema: Schema, value: Any) -> Any:
        if id(schema) in self._hidden_ids:
            return MASK
        if not isinstance(value, _PLAIN) or not self._has(schema):
            return value
        alternatives = self._alternatives(schema, value)
        if alternatives is not None:
            for alternative in alternatives:
                value = self._masked(alternative, value)
            return value
        kind = schema["type"]
        if isinstance(value, Mapping) and kind in _STRUCTS:
            return self._masked_fields(schema, value)
        if isinstance(value, Mapping) and kind == "dict" and not self._has(schema["keys_schema"]):
            return {
                key: self._masked(schema["values_schema"], member) for key, member in value.items()
            }
        if isinstance(value, _SEQUENCES) and kind in ("list", "set", "frozenset", "tuple"):
            return self._masked_items(schema, list(value))
        return MASK

    def _alternatives(self, schema: Schema, value: Any) -> list[Schema] | None:
        """Return the schemas that may get a value as it is. None if `schema` reads it itself."""
        match schema["type"]:
            case kind if kind in _WRAPPERS and not _is_secret(schema):
                return [schema["schema"]]
            case "definition-ref":
                return [self._definitions[schema["schema_ref"]]]
            case "union" | "tagged-union" | "every":
                return choices_of(schema)
            case "input":  # the parameters of a flow
                if isinstance(value, Mapping):
                    return [schema["dict"]]
                if isinstance(value, list | tuple):
                    return [schema["list"]]
                return [schema["other"]]
        return None

    def _masked_fields(self, schema: Schema, value: Mapping[Any, Any]) -> dict[Any, Any]:
        masked = dict.fromkeys(value, MASK)
        current = dict(value)  # several fields may read the same key
        for key, field in _fields_of(schema):
            if key in current:
                is_path = isinstance(field.get("validation_alias"), list)
                is_hidden = is_path and self._has(field["schema"])
                current[key] = MASK if is_hidden else self._masked(field["schema"], current[key])
                masked[key] = current[key]
        return masked

    def _masked_items(self, schema: Schema, items: list[Any]) -> Any:
        inner = schema["items_schema"]
        if schema["type"] != "tuple":
            return [self._masked(inner, element) for element in items]
        if "variadic_item_index" in schema and len(inner) == 1:
            inner = inner * len(items)
        if len(inner) != len(items):  # any item may be at the wrong position
            return MASK
        return [self._masked(*pair) for pair in zip(inner, items, strict=True)]

    def _has(self, schema: Schema) -> bool:
        """Return whether a schema has a secret at any depth."""
        if id(schema) not in self._is_private:
            self._is_private[id(schema)] = any(
                id(part) in self._hidden_ids or _is_secret(part) for part in self._reachable(schema)
            )
        return self._is_private[id(schema)]

    def _reachable(self, schema: Schema) -> Iterator[Schema]:
        waiting = [schema]
        followed_refs = set()
        while waiting:
            for part in schemas_in(waiting.pop(), serializers=True):
                yield part
                name = part.get("schema_ref")
                if name in self._definitions and name not in followed_refs:
                    followed_refs.add(name)
                    waiting.append(self._definitions[name])


def _is_secret(schema: Schema) -> bool:
    function = schema.get("function")
    function = function.get("function") if isinstance(function, dict) else function
    if hasattr(function, "get_secret_value") or hasattr(schema.get("cls"), "get_secret_value"):
        return True
    is_pydantics = getattr(function, "__module__", None) == "pydantic.types"
    return is_pydantics and getattr(function, "__qualname__", "").startswith("Secret.")


def _fields_of(struct: Schema) -> Iterator[tuple[str, Schema]]:
    """Yield each field with each key by which an input may have it."""
    for name, field in named_fields(struct).items():
        yield name, field
        for path in alias_paths(field.get("validation_alias")):
            yield path[0], field


def masked_paths(masked: Any) -> list[Path]:
    """Return the keys and indexes that lead to each `MASK` in a value."""
    if isinstance(masked, dict | list):
        parts = masked.items() if isinstance(masked, dict) else enumerate(masked)
        return [[step, *path] for step, part in parts for path in masked_paths(part)]
    return [[]] if masked is MASK else []


def with_masks(value: Any, paths: list[Path]) -> Any:
    """Put `MASK` at some paths of a JSON value, and return it. Raises `LookupError` and
    `TypeError` for a path that the value does not have.
    """
    holder = [value]  # so that an empty path can replace the value itself
    for path in paths:
        *steps, last = 0, *path
        part: Any = holder
        for step in steps:
            part = part[step]
        part[last] = MASK
    return holder[0]

"""Finds in the type hints of a flow which fields the rows of its table have.

A *core schema* is the nested dicts into which pydantic translates a type hint. A *struct* is a type
with named fields, such as a model.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from holon_actors.cli.formats.sheets import RowField, RowType
from holon_actors.cli.formats.spellings import Kind
from holon_actors.flows import Flow
from holon_actors.flows.combinators.branching import ParallelBody
from holon_actors.flows.combinators.items import FilterBody, MapBody
from holon_actors.flows.inputs import parameters_of
from holon_actors.flows.signatures.json_input import InputTypes
from holon_actors.flows.signatures.shape import entry_of
from holon_actors.typed_values.json_structs import ANY, STRUCTS, keys_by_field, struct_of
from holon_actors.util.values.core_schemas import schemas_in

Schema = Mapping[str, Any]

_KINDS: dict[str, Kind] = {
    "int": "int",
    "float": "number",
    "decimal": "number",
    "date": "date",
    "datetime": "datetime",
}
# The keys under which a schema has another that describes the same value.
_INNER_KEYS = ("schema", "json_schema", "lax_schema")


def row_type_of(flow: Flow[Any, Any], *, each: bool) -> RowType:
    """Return the type of the rows of a flow's input. With `each`, the input is one row."""
    entry = entry_of(flow)
    if isinstance(entry.body, MapBody | FilterBody) and not each:
        return row_type_of(entry.body.parts[0].flow, each=True)
    if isinstance(entry.body, ParallelBody):
        branches = [row_type_of(branch, each=each) for branch in entry.body.branches]
        return _shared_by(branches)
    schema = InputTypes(flow).schema
    hints = _Hints(schema)
    parameters = parameters_of(entry.signature)
    has_many = schema["type"] == "input"
    if not each:
        return hints.rows_in(schema["other"] if has_many else schema)
    if has_many:
        schemas = struct_of(schema["dict"], {}).fields
    else:
        row_type = hints.row(schema)
        if row_type is not None or schema is ANY:
            return row_type or RowType()
        schemas = dict.fromkeys(parameters.inputs, schema)
    fields = [
        RowField((name,), name in parameters.required or not has_many, hints.kind(hint))
        for name, hint in sorted(schemas.items())
    ]
    return RowType(fields)


def _shared_by(row_types: Sequence[RowType]) -> RowType:
    """Return the type of the rows that several branches receive."""
    return RowType([field for row_type in row_types for field in row_type.fields])


class _Bare(NamedTuple):
    """A schema without its defaults, validators, references and classes."""

    schema: Schema
    config: Mapping[str, Any]
    # True if a validator gets the raw value. It may expect the file's own spelling.
    has_own_parser: bool


class _Hints:
    """Reads the parts of one core schema."""

    def __init__(self, root: Schema) -> None:
        self._by_ref = {schema["ref"]: schema for schema in schemas_in(root) if "ref" in schema}

    def rows_in(self, table: Schema) -> RowType:
        """Return the type of the items of a collection."""
        bare = self._unwrap(table)
        items = bare.schema.get("items_schema") or ANY
        if isinstance(items, list):  # A tuple has a schema for each position.
            items = items[0]
        row_type = self.row(items) or RowType()
        if bare.has_own_parser:
            return _as_text(row_type)
        is_lazy = bare.schema["type"] == "generator" and not self._unwrap(items).has_own_parser
        return replace(row_type, is_lazy=is_lazy)

    def row(self, row: Schema) -> RowType | None:
        """Return the type of a row, or None if the schema is that of a single value."""
        schema, config, has_own_parser = self._unwrap(row)
        if schema["type"] == "dict":
            row_type = RowType(other_kind=self.kind(schema.get("values_schema", ANY)))
        elif schema["type"] in STRUCTS:
            schemas = struct_of(schema, config).fields
            fields = [
                RowField(keys, is_required, self.kind(schemas[keys[0]]))
                for keys, is_required in keys_by_field(schema, config)
            ]
            extra = schema.get("extra_behavior") or config.get("extra_fields_behavior")
            row_type = RowType(fields, forbids_others=extra == "forbid")
        else:
            return None
        return _as_text(row_type) if has_own_parser else row_type

    def kind(self, cell: Schema) -> Kind | None:
        """Return the kind of a cell, or None unless it is always a number, or always a date."""
        schema, _, has_own_parser = self._unwrap(cell)
        if has_own_parser:
            return None
        if schema["type"] != "union":
            return _KINDS.get(schema["type"])
        # A choice may come with a label.
        choices = [choice[0] if type(choice) is tuple else choice for choice in schema["choices"]]
        kinds = set(map(self.kind, choices))
        if kinds <= {"int", "number"}:
            return "number"
        return "datetime" if kinds <= {"date", "datetime"} else None

    def _unwrap(self, schema: Schema) -> _Bare:
        config: Mapping[str, Any] = {}
        has_own_parser = False
        while True:
            config = schema.get("config", config)
            if schema["type"] in ("function-before", "function-wrap") or schema.get("custom_init"):
                has_own_parser = True
            inner = next((schema[key] for key in _INNER_KEYS if key in schema), None)
            if schema["type"] == "definition-ref":
                inner = self._by_ref.get(schema["schema_ref"])
            if inner is None:
                return _Bare(schema, config, has_own_parser)
            schema = inner


def _as_text(row_type: RowType) -> RowType:
    fields = [field._replace(kind=None) for field in row_type.fields]
    return replace(row_type, fields=fields, other_kind=None)

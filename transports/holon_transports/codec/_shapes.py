"""The structure of message classes: how to read the fields of a value, and how to rebuild it.

A shape is independent of bytes and sessions. Messages are rebuilt through the class's own
constructor, so that `__post_init__` and validators check the values of a peer like those of a
caller. The inputs and results of flows are not: see `_states`.
"""

from __future__ import annotations

import dataclasses
import enum
import inspect
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from operator import attrgetter
from types import CodeType
from typing import Any, Literal

from holon_actors.util.annotations import signature_of
from holon_actors.util.lazy_items import has_lazy_fields, with_lists
from holon_transports.codec import _models
from holon_transports.codec._checks import ANYTHING, Check, check_of
from holon_transports.codec._hints import resolved_hints
from holon_transports.errors import CodecError

# What a value is to a flow, if it is no message: see `_states`. A message class names the fields
# that hold such values in `__flow_values__`. The classes of an "input" need not be allowed at its
# sender, which may know the flow by its name only; a "result" may then have them too.
Role = Literal["value", "input", "result"]

# A name that only generated constructors of frozen dataclasses with fields contain.
_GENERATED_MARK = "__dataclass_builtins_object__"


@dataclass(frozen=True)
class Field:
    """A field that is sent."""

    name: str
    optional: bool  # has a default, so a message is complete without it


@dataclass(frozen=True, eq=False)
class Shape:
    """The structure of a message class. `build` takes fields by name and may raise anything."""

    cls: type
    name: str
    kind: str
    fields: tuple[Field, ...]
    read: Callable[[Any], list[Any]]
    build: Callable[[dict[str, Any]], Any]
    positional: bool = False  # the constructor takes the fields by position, in their order
    checked: bool = True  # by the field's type hints; False: `build` checks
    hints: dict[str, Any] | None = None  # of the fields, if they are not those of the class
    subclasses: bool = False  # of an adapter: it also serves those that the same library defines

    @cached_property
    def roles(self) -> dict[str, Role]:
        """The fields that hold the input or the result of a flow."""
        return getattr(self.cls, "__flow_values__", {})

    @property
    def names(self) -> tuple[str, ...]:
        """All names in the definition of the class."""
        return (self.name, *(field.name for field in self.fields))

    @cached_property
    def names_size(self) -> int:
        """The number of characters of these names."""
        return sum(map(len, self.names))

    @cached_property
    def checks(self) -> dict[str, Check]:
        """The check of each field's value."""
        return self._compiled()

    def fresh_checks(self) -> dict[str, Check]:
        """Compile the checks again from the type hints as they can be resolved now. A class that is
        only sent may name a class that is defined later.
        """
        if self._is_resolved:
            return self.checks
        return self._compiled()

    @cached_property
    def _is_resolved(self) -> bool:
        return not self.checked or self.hints is not None or resolved_hints(self.cls)[1]

    def _compiled(self) -> dict[str, Check]:
        hints = self.hints
        if hints is None:
            hints = resolved_hints(self.cls)[0] if self.checked else {}
        return {
            field.name: check_of(hints[field.name]) if field.name in hints else ANYTHING
            for field in self.fields
        }


def is_serializable(cls: object) -> bool:
    """Return whether `cls` is a class whose values can be read and rebuilt by field names."""
    if not isinstance(cls, type):
        return False
    if issubclass(cls, enum.Enum):
        return bool(cls.__members__)
    return dataclasses.is_dataclass(cls) or _is_named_tuple(cls) or _models.is_model(cls)


def is_plain(cls: Any) -> bool:
    """Return whether the constructor of a dataclass is known to do nothing but set its fields."""
    written = getattr(vars(cls).get("__init__"), "__code__", None)
    return (
        written is not None
        and (_GENERATED_MARK in written.co_freevars or _is_empty(written))
        and not hasattr(cls, "__post_init__")
        and all(field.init for field in dataclasses.fields(cls))
        and cls.__new__ is object.__new__
        and type(cls).__call__ is type.__call__
    )


def _is_empty(code: CodeType) -> bool:
    """Return whether a function does nothing, like the generated constructor of a class without
    fields.
    """
    empty = _nothing.__code__
    return (code.co_code, code.co_consts) == (empty.co_code, empty.co_consts)


def _nothing(self: Any) -> None:
    pass


def shape_of(cls: type, name: str, *, whole: bool = False, constructed: bool = True) -> Shape:
    """Return the shape of a class. Raises `CodecError` if its constructor does not take its
    fields, unless values are not `constructed`. With `whole`, a dataclass also has the fields that
    its constructor does not take, if they count for its equality.
    """
    if issubclass(cls, enum.Enum):
        return _enum(cls, name)
    if _models.is_model(cls):
        return _building_lists(_model(cls, name, constructed))
    if _is_named_tuple(cls):
        return _named_tuple(cls, name, constructed)
    shape = _dataclass(cls, name, constructed)
    return _building_lists(_with_later_fields(shape) if whole else shape)


def _building_lists(shape: Shape) -> Shape:
    """Let a received list stay a list in a field of which pydantic would make an iterator."""
    if not hasattr(shape.cls, "__pydantic_core_schema__"):
        return shape

    def build(values: dict[str, Any]) -> Any:
        made = shape.build(values)
        # Only now is the class sure to be complete.
        return with_lists(made)[0] if has_lazy_fields(shape.cls) else made

    return dataclasses.replace(shape, build=build, positional=False)


def _is_named_tuple(cls: type) -> bool:
    names = getattr(cls, "_fields", None)
    return issubclass(cls, tuple) and isinstance(names, tuple)


def _enum(cls: type[enum.Enum], name: str) -> Shape:
    # By name, so that values may change; but a combination of flags has no name.
    by_value = issubclass(cls, enum.Flag)

    def build(fields: dict[str, Any]) -> Any:
        try:
            return cls(fields["value"]) if by_value else cls[fields["name"]]
        except (KeyError, ValueError, TypeError) as error:
            raise CodecError(f"it has no member {error}"[:200], message=name) from error

    field = Field("value" if by_value else "name", optional=False)
    read = _flag_value if by_value else _member_name
    return Shape(cls, name, "enum", (field,), read, build, checked=False)


def _flag_value(member: Any) -> list[Any]:
    return [member.value]


def _member_name(member: Any) -> list[Any]:
    return [member.name]


def _model(cls: type, name: str, constructed: bool) -> Shape:
    fields = tuple(Field(*field) for field in _models.fields_of(cls))

    def build_later(values: dict[str, Any]) -> Any:
        return _models.builder(cls, name)(values)

    build = _models.builder(cls, name) if constructed else build_later
    return Shape(cls, name, "model", fields, _models.reader(cls), build, checked=False)


def _named_tuple(cls: Any, name: str, constructed: bool) -> Shape:
    fields = tuple(Field(field, field in cls._field_defaults) for field in cls._fields)
    return Shape(
        cls,
        name,
        "tuple",
        fields,
        list,
        lambda values: cls(**values),
        constructed and _positional(cls, fields, name),
    )


def _dataclass(cls: Any, name: str, constructed: bool) -> Shape:
    fields = tuple(
        Field(
            field.name,
            field.default is not dataclasses.MISSING
            or field.default_factory is not dataclasses.MISSING,
        )
        for field in dataclasses.fields(cls)
        if field.init
    )
    positional = constructed and _positional(cls, fields, name)
    reader = _attributes(tuple(field.name for field in fields))
    return Shape(cls, name, "record", fields, reader, lambda values: cls(**values), positional)


def _with_later_fields(shape: Shape) -> Shape:
    later = [each.name for each in dataclasses.fields(shape.cls) if each.compare and not each.init]
    if not later:
        return shape

    def build(values: dict[str, Any]) -> Any:
        made = shape.build({name: value for name, value in values.items() if name not in later})
        for name in values.keys() & later:
            object.__setattr__(made, name, values[name])
        return made

    fields = (*shape.fields, *(Field(name, optional=True) for name in later))
    read = _attributes(tuple(field.name for field in fields))
    return dataclasses.replace(shape, fields=fields, read=read, build=build, positional=False)


def _attributes(names: tuple[str, ...]) -> Callable[[Any], list[Any]]:
    if not names:
        return lambda value: []
    getter = attrgetter(*names)
    if len(names) == 1:
        return lambda value: [getter(value)]
    return lambda value: [*getter(value)]


def _positional(cls: type, fields: tuple[Field, ...], name: str) -> bool:
    """Return whether the constructor takes the fields by position. Raises `CodecError` if it does
    not even take them by name.
    """
    parameters = signature_of(cls).parameters.values()
    names = [field.name for field in fields]
    takes = {p.name for p in parameters if p.kind not in _VARIADIC}
    needs = {p.name for p in parameters if p.default is p.empty and p.kind not in _VARIADIC}
    if any(p.kind is p.VAR_KEYWORD for p in parameters):
        takes.update(names)
    if odd := sorted((needs - set(names)) | (set(names) - takes)):
        raise CodecError(
            f"its constructor and its fields differ in {', '.join(odd)}, so it cannot be rebuilt",
            message=name,
        )
    first = list(parameters)[: len(names)]
    return [p.name for p in first if p.kind in _BY_POSITION] == names


_VARIADIC = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
_BY_POSITION = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)

"""Sends the inputs and results of flows as state: they arrive as they were, and the receiver runs
no validator, constructor or `__post_init__` for them. It still checks the types of their fields.

The form is that of a message. A class whose code may derive attributes has one more field for them,
with a default, which earlier releases ignore. If not all of them were sent, the constructor runs to
derive the others, and the fields are then set to what was sent, as in a store.
"""

from __future__ import annotations

import dataclasses
import enum
from collections.abc import Callable
from functools import cached_property, lru_cache
from typing import Any

from holon_transports.codec._checks import check_of
from holon_transports.codec._hints import resolved_hints
from holon_transports.codec._models import EXTRA, UNSET, generic_origin, is_model
from holon_transports.codec._records import attributes_of, is_data, is_settable, record_of, slots_of
from holon_transports.codec._shapes import Field, Shape, shape_of
from holon_transports.codec.django_values import is_choices
from holon_transports.codec.registry import REGISTRY, Registry
from holon_transports.errors import CodecError

# The attributes that are not fields, whether these are all, and the names of the declared ones that
# are not set. Another form needs another name.
_ATTRIBUTES = "+attributes/1"

# The classes of inputs that this process has sent without knowing the flow. Only a result may have
# them, never what a peer sends of its own accord.
_SENT = Registry()


def sent_shape(cls: type, *, any_class: bool) -> Shape | None:
    """Return the shape in which values of a class are sent, or None if it is not allowed."""
    name = REGISTRY.name_of(cls)
    if name is not None:
        return _state_shape(cls, name, REGISTRY.is_whole(name))
    origin = generic_origin(cls)
    if not any_class and (origin is None or REGISTRY.name_of(origin) is None):
        return None
    if not is_choices(cls):  # which are sent as their values
        _SENT.add_hints([cls])
    name = _SENT.name_of(cls)
    return None if name is None else _state_shape(cls, name, True)


def received_shape(name: str, *, is_result: bool) -> Shape | None:
    """Return the shape of the allowed class that a peer means by a name, or None. A `Page[int]` is
    received as a `Page` where only that is allowed.
    """
    for wanted in (name, name.partition("[")[0]):
        for registry in (REGISTRY, _SENT) if is_result else (REGISTRY,):
            if (cls := registry.find(wanted)) is not None:
                own = registry.name_of(cls) or cls.__qualname__
                return _state_shape(cls, own, registry.is_whole(own))
    return None


@lru_cache(1024)
def _state_shape(cls: type, name: str, whole: bool) -> Shape:
    if issubclass(cls, enum.Enum) or not (is_model(cls) or _derives(cls)):
        return shape_of(cls, name, whole=whole)
    shape = shape_of(cls, name, whole=whole, constructed=False)
    state = (_ModelState if is_model(cls) else _State)(shape)
    if not state.derives:
        return dataclasses.replace(shape, build=state.build)
    fields = (*shape.fields, Field(_ATTRIBUTES, optional=True))
    return dataclasses.replace(shape, fields=fields, read=state.read, build=state.build)


def _derives(cls: Any) -> bool:
    """Return whether the constructor of a class may do more than set its fields."""
    if is_model(cls):
        hooks = cls.__pydantic_post_init__, cls.__pydantic_custom_init__
        return any(hooks) or bool(cls.__pydantic_decorators__.model_validators)
    if issubclass(cls, tuple):
        return "_fields" not in vars(next(base for base in cls.__mro__ if "__new__" in vars(base)))
    fields = dataclasses.fields(cls)
    code = getattr(vars(cls).get("__init__"), "__code__", None)
    return (
        code is None
        or code.co_filename != "<string>"  # not the one that `dataclass` generates
        or hasattr(cls, "__post_init__")
        or not all(each.init and is_settable(cls, each.name) for each in fields)
        or not (cls.__dataclass_params__.frozen or cls.__setattr__ is object.__setattr__)
    )


class _State:
    """Reads and restores the values of a dataclass or a named tuple."""

    def __init__(self, shape: Shape) -> None:
        self._shape = shape
        self._cls: Any = shape.cls
        self._fields = [each.name for each in shape.fields if each.name not in (EXTRA, UNSET)]
        self.derives = _derives(shape.cls)

    def read(self, value: Any) -> list[Any]:
        """Return the values of the fields, and the other attributes that are data or that the
        constructor would get wrong.
        """
        found = self._attributes_of(value)
        data = {name: item for name, item in found.items() if is_data(item)}
        if len(data) < len(found):
            data |= record_of(self._cls).underivable(value, found)
        absent = [name for name in self._declared if name not in found]
        return [*self._shape.read(value), [data, len(data) == len(found), absent]]

    def _attributes_of(self, value: Any) -> dict[str, Any]:
        return attributes_of(value, self._fields)

    @cached_property
    def _declared(self) -> list[str]:
        if is_model(self._cls):
            return list(self._cls.__private_attributes__)
        names = [] if issubclass(self._cls, tuple) else dataclasses.fields(self._cls)
        return [each.name for each in names if each.name not in self._fields]

    def _is_attribute(self, name: Any) -> bool:
        return type(name) is str and name not in self._fields and is_settable(self._cls, name)

    @cached_property
    def _checks(self) -> dict[str, Callable[[Any], bool]]:
        hints = resolved_hints(self._cls)[0]
        return {name: check_of(hints[name]).fits for name in self._declared if name in hints}

    def _received(self, values: dict[str, Any]) -> tuple[dict[str, Any], bool]:
        """Remove the attributes from received values. Returns those that the class can have, and
        whether the value is complete with them.
        """
        sent, is_complete, absent = values.pop(_ATTRIBUTES, ({}, not self.derives, ()))
        attributes = {
            name: item
            for name, item in sent.items()
            if self._is_attribute(name)
            if item is None or name not in self._checks or self._checks[name](item)
        }
        # The sender's class may be another version, which lacks a field or an attribute.
        has_all = {*values, *attributes, *absent}.issuperset((*self._fields, *self._declared))
        return attributes, is_complete is True and has_all and len(attributes) == len(sent)

    def build(self, values: dict[str, Any]) -> Any:
        """Return the value with these fields, whose types are checked already."""
        attributes, is_complete = self._received(values)
        record = record_of(self._cls)
        if is_complete:
            made = record.bare(values)
        else:
            shape_of(self._cls, self._shape.name)  # raises if the constructor takes other arguments
            made = record.restore(values, {}, checked=True)
        for name, item in attributes.items():
            if name in slots_of(self._cls) or hasattr(made, "__dict__"):
                object.__setattr__(made, name, item)
        return made


class _ModelState(_State):
    """Reads and restores the values of a pydantic model."""

    def _attributes_of(self, value: Any) -> dict[str, Any]:
        return super()._attributes_of(value) | (value.__pydantic_private__ or {})

    def build(self, values: dict[str, Any]) -> Any:
        """Return the model with these fields. Raises `CodecError` if one has another type."""
        cls = self._cls
        attributes, is_complete = self._received(values)
        extra, unset = dict(values.pop(EXTRA, {})), list(values.pop(UNSET, ()))
        if not all(type(name) is str for name in extra):
            raise CodecError("an extra field without a name", message=self._shape.name)
        # The hints of a model that names a later class are not known before this.
        can_check = cls.__pydantic_complete__ or cls.model_rebuild(raise_errors=False)
        misfits = self._misfits(values) if can_check else list(values)
        if misfits or (self.derives and not is_complete):
            made = self._validated(values, extra, unset, misfits)
        else:
            made = (record_of(cls).bare if is_complete else record_of(cls).with_fields)(values)
        made.model_fields_set.clear()
        made.model_fields_set.update(values.keys() - unset, extra)
        if made.model_extra is not None:
            made.model_extra.update(extra)
        for name, item in attributes.items():
            is_private = name in cls.__private_attributes__
            (made.__pydantic_private__ if is_private else vars(made))[name] = item
        return made

    def _misfits(self, values: dict[str, Any]) -> list[str]:
        found = record_of(self._cls).misfits(values)
        return [name for name in found if values[name] is not self._cls.model_fields[name].default]

    def _validated(
        self, values: dict[str, Any], extra: dict[str, Any], unset: list[str], misfits: list[str]
    ) -> Any:
        """Return a model that its class has validated, for what that derives, or because only it
        can check the `misfits`, such as an `EmailStr`. The other fields keep the sent values.
        """
        made = self._shape.build({**values, EXTRA: extra, UNSET: unset})
        checked = {name: vars(made)[name] for name in misfits}
        for name in self._misfits(checked):
            if (
                isinstance(values[name], str | bytes | int | float)
                and checked[name] != values[name]
            ):
                reason = "the value does not have the declared type, and validation changes it"
                raise CodecError(reason, message=self._shape.name, field=name)
        vars(made).update(values | checked)
        return made

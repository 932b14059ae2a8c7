"""Reads the fields of the user's classes for storage, and restores values from them.

A restored value has the fields that were stored, whatever a validator or `__post_init__` would make
of them a second time, and the derived attributes that are data. If the class has changed, a new
field takes its default and a removed one is ignored. A new field without a default is a
`CodecError`, and so is a value that fitted the type hint of its field when it was stored, and no
longer does.
"""

from __future__ import annotations

import dataclasses
import enum
import inspect
from collections.abc import Callable, Collection
from contextlib import suppress
from copy import deepcopy
from functools import lru_cache
from itertools import repeat
from operator import is_
from types import MemberDescriptorType
from typing import Any

from holon_actors.errors import builtin_base
from holon_actors.util.annotations import signature_of
from holon_actors.util.hidden_fields import Audience, Hidden, hidden_fields
from holon_transports.codec._checks import LEAVES, check_of
from holon_transports.codec._hints import resolved_hints
from holon_transports.codec._lowering import LOWERERS
from holon_transports.codec._models import is_model
from holon_transports.codec._shapes import is_plain
from holon_transports.codec.registry import REGISTRY
from holon_transports.errors import CodecError, UnknownEnumMember

# The last field of each stored value: None, or a dict with some of the keys below.
NOTES = "+"
_MISFITS = "m"  # the names of fields whose values did not fit their type hints
_UNSET = "u"  # the names of a model's fields that were left at their defaults
_EXTRA = "x"  # the undeclared fields of a model
_EXCLUDED = "e"  # the names of a model's fields that its JSON form leaves out
_HIDDEN = "h"  # private attributes, and fields that count for neither `__init__` nor equality
# The other attributes of a dataclass, only if its constructor would not restore the value. Another
# form needs another key.
_DERIVED = "d1"
_NOT_SHOWN = "s1"  # the items of a `Hidden`
_NARROWED = "n1"  # what callers get of the fields of a model that hold subclasses

_CONTAINERS = (list, dict, set)
_DATA_DEPTH_MAX = 8
_FITTING_MAX = 64
_ABSENT = object()
_NOT_DERIVABLE = (
    "the constructor would not derive this attribute again from the fields, and its class {} is not"
    " allowed: make it a field, or call register_message() with an enum, a dataclass or a model"
)


class Record:
    """The stored form of a class. `fields` are the names of its fields, without `NOTES`."""

    kind = ""
    is_flat = False  # the constructor only sets the fields, and each may have a simple value

    def __init__(
        self, cls: Any, fields: Collection[str], required: Collection[str], hints: dict[str, Any]
    ) -> None:
        self.cls = cls
        self.fields = tuple(fields)
        self._required = frozenset(required)
        self._checks = {name: check_of(hints[name]) for name in fields if name in hints}
        self._fitting: set[tuple[type, ...]] = set()  # types of the fields that need no check
        self._not_shown = hidden_fields(cls) if self.kind in ("dataclass", "pydantic") else None

    def read(self, value: Any) -> list[Any]:
        """Return the values of the fields, and the notes."""
        items = [getattr(value, name) for name in self.fields]
        types, notes = tuple(map(type, items)), self._notes(value)
        if self._not_shown is not None:
            hidden = self._not_shown.to_store(value)
            notes[_NOT_SHOWN] = list(hidden) if any(hidden) else None
        if types not in self._fitting:
            values = dict(zip(self.fields, items, strict=True))
            if misfits := self.misfits(values):
                notes = {_MISFITS: misfits, **notes}
            else:
                self._note_fitting(values, types)
        items.append({key: note for key, note in notes.items() if note} or None if notes else None)
        return items

    def read_for_callers(self, value: Any) -> list[Any]:
        """Like `read`, with a copy of each field that holds subclasses, as a caller gets it."""
        items = self.read(value)
        if self._not_shown is not None and (narrowed := self._not_shown.narrowed(value)):
            items[-1] = {**(items[-1] or {}), _NARROWED: narrowed}
        return items

    def _note_fitting(self, values: dict[str, Any], types: tuple[type, ...]) -> None:
        if len(self._fitting) >= _FITTING_MAX or not LEAVES.issuperset(types):
            return
        if all(type(values[name]) in check.leaves for name, check in self._checks.items()):
            self._fitting.add(types)

    def restore(self, values: dict[str, Any], notes: dict[str, Any], *, checked: bool) -> Any:
        """Return a value with these fields. With `checked`, all of them have to fit their hints,
        and the constructor has to accept them. Raises `CodecError`, or what the class raises.
        """
        name = self.cls.__qualname__
        if len(values) < len(self.fields) and (missing := self._required - values.keys()):
            reason = "it is not in the stored value: give the field a default"
            raise CodecError(reason, message=name, field=min(missing))
        for field in self.misfits(values):
            if checked or field not in notes.get(_MISFITS, ()):
                declared, stored = self._checks[field].text, type(values[field]).__name__
                reason = f"{declared} is declared, but the stored value is a {stored}"
                raise CodecError(reason, message=name, field=field)
        return self._made(values, notes, checked)

    def restore_flat(self, items: list[Any]) -> Any:
        """Return the value that `read` has returned these items for, if the class `is_flat`.
        Returns None unless they are simple, fit their hints, and have no notes.
        """
        if len(items) != len(self.fields) + 1 or items.pop() is not None:
            return None
        values, types = dict(zip(self.fields, items, strict=True)), tuple(map(type, items))
        if types in self._fitting:
            return self.cls(**values)
        self._note_fitting(values, types)
        return None

    def with_fields(self, values: dict[str, Any]) -> Any:
        """Return a value with these fields, unchecked, and with defaults for the others."""
        return self._made(values, {}, False)

    def bare(self, values: dict[str, Any]) -> Any:
        """Return a value with these fields, which are all, without running code of its class."""
        return self.with_fields(values)

    def underivable(self, value: Any, attributes: dict[str, Any]) -> dict[str, Any]:
        """Return the attributes that are not data, and that the constructor would get wrong.
        Raises `CodecError` if the class of one is not allowed.
        """
        return {}

    def stored_attributes(self, value: Any) -> dict[str, Any]:
        """Return what is stored of a value beside its fields."""
        notes = self._notes(value)
        return {**notes.get(_HIDDEN, {}), **next(iter(notes.get(_DERIVED, ())), {})}

    def given_attributes(self, value: Any) -> dict[str, Any]:
        """Return the other stored attributes that the constructor neither derives nor generates."""
        stored = self.stored_attributes(value)
        made = [self._derived_again(value) for _ in range(2)] if stored else ()
        again = {name: [getattr(each, name, _ABSENT) for each in made] for name in stored}
        steady = {name: one for name, (one, other) in again.items() if _is_alike(one, other)}
        return {name: stored[name] for name in steady if not _is_alike(steady[name], stored[name])}

    def _derived_again(self, value: Any) -> Any:
        try:
            values = deepcopy({name: getattr(value, name) for name in self.fields})
        except Exception:  # noqa: BLE001  # of the user's fields; the constructor might change them
            return value
        return self._made(values, {}, False)

    def for_validation(self, values: dict[str, Any]) -> dict[str, Any]:
        """Return fields under the names by which pydantic validates them."""
        return values

    def has_place_for(self, notes: dict[str, Any]) -> bool:
        """Return False if the notes have undeclared fields, and the class would drop them."""
        return _EXTRA not in notes or getattr(self.cls, "model_config", {}).get("extra") == "allow"

    def misfits(self, values: dict[str, Any]) -> list[str]:
        """Return the names of the fields whose values do not have the declared types."""
        return [
            name
            for name, check in self._checks.items()
            if name in values
            and type(values[name]) not in check.leaves
            and not check.fits(values[name])
        ]

    def _notes(self, value: Any) -> dict[str, Any]:
        return {}

    def _made(self, values: dict[str, Any], notes: dict[str, Any], checked: bool) -> Any:
        raise NotImplementedError


class _NamedTuple(Record):
    kind = "namedtuple"

    def __init__(self, cls: Any) -> None:
        required = set(cls._fields) - cls._field_defaults.keys()
        super().__init__(cls, cls._fields, required, resolved_hints(cls)[0])

    def _made(self, values: dict[str, Any], notes: dict[str, Any], checked: bool) -> Any:
        values = self.cls._field_defaults | values
        return tuple.__new__(self.cls, [values[name] for name in self.fields])


class _Dataclass(Record):
    kind = "dataclass"

    def __init__(self, cls: Any) -> None:
        self._all = dataclasses.fields(cls)
        self._hidden = [each.name for each in self._all if not (each.init or each.compare)]
        self._arguments = frozenset(each.name for each in self._all if each.init)
        fields = [each.name for each in self._all if each.name not in self._hidden]
        required = [each.name for each in self._all if each.init and _default_of(each) is None]
        super().__init__(cls, fields, required, resolved_hints(cls)[0])
        self._takes_fields = _takes(cls, self._arguments)
        self._takes_more = _takes_more(cls, self._arguments)
        self._is_plain = is_plain(cls)
        may_be_simple = all(check.leaves for check in self._checks.values())
        self.is_flat = self._is_plain and self._takes_fields and may_be_simple

    def _notes(self, value: Any) -> dict[str, Any]:
        if self._is_plain:
            return {}
        present = {name: getattr(value, name) for name in self._hidden if hasattr(value, name)}
        others = attributes_of(value, (*self.fields, *self._hidden))
        derived, objects = _only_data(others), self.underivable(value, present | others)
        # In a list, as an empty note is left out.
        noted = [derived | objects] if objects or not self._is_restored(value, derived) else []
        return {_HIDDEN: _only_data(present), _DERIVED: noted}

    def underivable(self, value: Any, attributes: dict[str, Any]) -> dict[str, Any]:
        # Without an `InitVar`, an object that differs is taken for a cache, which may start anew.
        objects = {
            name: item
            for name, item in attributes.items()
            if (self._takes_more or isinstance(item, enum.Enum)) and not is_data(item)
        }
        if objects := self._differing(value, objects):
            # What differs each time that it is derived, such as a random generator, is not wrong.
            again = self._derived_again(value)
            each_time = {name: getattr(again, name) for name in objects if hasattr(again, name)}
            for name in self._differing(value, each_time):
                del objects[name]
        for name, item in objects.items():
            if REGISTRY.name_of(type(item)) is None:
                reason = _NOT_DERIVABLE.format(type(item).__qualname__)
                raise CodecError(reason, message=self.cls.__qualname__, field=name)
        return objects

    def _differing(self, value: Any, attributes: dict[str, Any]) -> dict[str, Any]:
        """Return the attributes that the constructor derives differently from a value's fields."""
        made = self._derived_again(value) if attributes else None
        return {
            name: item
            for name, item in attributes.items()
            if not _is_alike(item, getattr(made, name, _ABSENT if self._takes_more else item))
        }

    def _is_restored(self, value: Any, derived: dict[str, Any]) -> bool:
        """Return whether the constructor derives these attributes again from the fields, and leaves
        alone what the fields contain.
        """
        values = {name: getattr(value, name) for name in self.fields}
        nested = {name: item for name, item in values.items() if not _is_shallow(item)}
        if not (derived or nested):
            return True
        try:
            made = self._made(deepcopy(values), {}, False)
            again = attributes_of(made, self.fields)
            if derived != {name: again[name] for name in derived if name in again}:
                return False
            return nested == {name: getattr(made, name) for name in nested}
        except Exception:  # noqa: BLE001  # of the user's fields, which cannot be copied or compared
            return not derived

    def _made(self, values: dict[str, Any], notes: dict[str, Any], checked: bool) -> Any:
        if self._is_plain and self._takes_fields and len(values) == len(self.fields):
            return self.cls(**values)
        # The constructor runs for the attributes that it derives from the fields.
        before = {name: item.copy() for name, item in values.items() if type(item) in _CONTAINERS}
        made = None
        if self._takes_fields:
            given = {name: values[name] for name in self._arguments & values.keys()}
            if _DERIVED in notes:
                with suppress(Exception):  # a field cannot be copied
                    given = deepcopy(given)
            with suppress(*(() if checked else (Exception,))):  # it may not accept its own output
                made = self.cls(**given)
        if made is None:
            made = self._with_defaults(values)
        hidden = {n: item for n, item in notes.get(_HIDDEN, {}).items() if n in self._hidden}
        for name, item in (values | hidden).items():
            has_changed = name in before and not _has_same_items(before[name], item)
            object.__setattr__(made, name, before[name] if has_changed else item)
        for derived in notes.get(_DERIVED, ()):
            self._set_derived(made, derived)
        return made

    def _set_derived(self, made: Any, derived: dict[str, Any]) -> None:
        """Set the attributes that today's class has a place for."""
        for name, item in derived.items():
            has_place = hasattr(made, "__dict__") or name in slots_of(self.cls)
            if has_place and name not in self.fields and is_settable(self.cls, name):
                object.__setattr__(made, name, item)

    def bare(self, values: dict[str, Any]) -> Any:
        made = builtin_base(self.cls).__new__(self.cls)
        for name, item in values.items():
            object.__setattr__(made, name, item)
        return made

    def _with_defaults(self, values: dict[str, Any]) -> Any:
        made = self.cls.__new__(self.cls)
        for field in self._all:
            if field.name not in values and (default := _default_of(field)) is not None:
                object.__setattr__(made, field.name, default())
        return made


def is_settable(cls: type, name: str) -> bool:
    """Return whether a name is that of plain data, and not of a method or a property."""
    found = type(inspect.getattr_static(cls, name, None))
    return not name.startswith("__") and (
        found is MemberDescriptorType or not hasattr(found, "__get__")
    )


@lru_cache(1024)
def slots_of(cls: type) -> tuple[str, ...]:
    """Return the names of the slots of a class and of its bases."""
    members = (each for base in cls.__mro__ for each in vars(base).items())
    return tuple(name for name, member in members if type(member) is MemberDescriptorType)


def attributes_of(value: Any, fields: Collection[str]) -> dict[str, Any]:
    """Return the attributes that a value has besides these fields."""
    cls: type = type(value)
    slots = {name: getattr(value, name) for name in slots_of(cls) if hasattr(value, name)}
    return {
        name: item
        for name, item in (getattr(value, "__dict__", {}) | slots).items()
        if type(name) is str and name not in fields and is_settable(cls, name)
    }


def _is_shallow(item: Any) -> bool:
    """Return whether a shallow copy keeps a constructor from changing a field's value."""
    return isinstance(item, enum.Enum) or is_data(item, 1)


def _is_alike(one: Any, other: Any, left: int = _DATA_DEPTH_MAX) -> bool:
    """Return False if two values are known to differ. Objects without an equality of their own are
    compared by their attributes, so two locks are alike.
    """
    cls = type(one)
    if one is other or not left:
        return True
    if cls is not type(other):
        return False
    if isinstance(one, list | tuple):
        return len(one) == len(other) and all(map(_is_alike, one, other, repeat(left - 1)))
    if isinstance(one, dict):
        return len(one) == len(other) and _is_alike([*one.items()], [*other.items()], left)
    if isinstance(one, type | enum.Enum):
        return False
    if inspect.isroutine(one):  # a closure or a bound method is a new object each time
        return getattr(one, "__qualname__", None) == getattr(other, "__qualname__", None)
    if inspect.getattr_static(cls, "__eq__") is object.__eq__:
        return _is_alike(attributes_of(one, ()), attributes_of(other, ()), left)
    try:
        equal = one == other
        return bool(equal.all() if hasattr(equal, "all") else equal)  # an array compares by item
    except Exception:  # noqa: BLE001  # of the user's class
        return True


def _has_same_items(before: Any, after: Any) -> bool:
    if type(before) is set:
        return bool(before == after)
    if len(before) != len(after) or not all(map(is_, before, after)):
        return False
    return type(before) is list or all(map(is_, before.values(), after.values()))


def _default_of(field: dataclasses.Field[Any]) -> Callable[[], Any] | None:
    if field.default_factory is not dataclasses.MISSING:
        return field.default_factory
    return None if field.default is dataclasses.MISSING else lambda: field.default


def _takes(cls: type, names: Collection[str]) -> bool:
    try:
        signature_of(cls).bind(**dict.fromkeys(names))
    except (TypeError, ValueError):
        return False
    return True


def _takes_more(cls: type, names: Collection[str]) -> bool:
    """Return whether a constructor has a parameter that is no field, such as an `InitVar`."""
    try:
        return any(name not in names for name in signature_of(cls).parameters)
    except (TypeError, ValueError):
        return False


class _Model(Record):
    kind = "pydantic"

    def __init__(self, cls: Any) -> None:
        fields = cls.model_fields
        required = [name for name, info in fields.items() if info.is_required()]
        super().__init__(cls, fields, required, {n: info.annotation for n, info in fields.items()})
        self._excluded = [name for name, info in fields.items() if info.exclude is True]

    def for_validation(self, values: dict[str, Any]) -> dict[str, Any]:
        if self.cls.model_config.get("validate_by_alias") is False:
            return values
        aliases = {}
        for name, info in self.cls.model_fields.items():
            choices = getattr(info.validation_alias, "choices", [info.validation_alias])
            aliases[name] = next((each for each in choices if isinstance(each, str)), name)
        return {aliases.get(name, name): item for name, item in values.items()}

    def bare(self, values: dict[str, Any]) -> Any:
        cls, made = self.cls, object.__new__(self.cls)
        vars(made).update({name: values[name] for name in self.fields})
        object.__setattr__(made, "__pydantic_fields_set__", set(values))
        if not cls.__pydantic_root_model__:
            extra: Any = {} if cls.model_config.get("extra") == "allow" else None
            object.__setattr__(made, "__pydantic_extra__", extra)
        if cls.__private_attributes__ or not cls.__pydantic_root_model__:
            private: Any = {} if cls.__private_attributes__ else None
            object.__setattr__(made, "__pydantic_private__", private)
        return made

    def _notes(self, value: Any) -> dict[str, Any]:
        given = value.model_fields_set
        return {
            _UNSET: [name for name in self.fields if name not in given],
            _EXCLUDED: self._excluded,
            _EXTRA: dict(value.model_extra or {}),
            _HIDDEN: _only_data(getattr(value, "__pydantic_private__", None) or {}),
        }

    def _made(self, values: dict[str, Any], notes: dict[str, Any], checked: bool) -> Any:
        made = self.cls.model_construct(**values)
        vars(made).update(values)  # `model_post_init` may have changed them
        made.model_fields_set.difference_update(notes.get(_UNSET, ()))
        if made.model_extra is not None:
            made.model_extra.update(notes.get(_EXTRA, {}))
            made.model_fields_set.update(made.model_extra)
        for name, item in notes.get(_HIDDEN, {}).items():
            if name in self.cls.__private_attributes__:
                made.__pydantic_private__[name] = item
        return made


class _Enum(Record):
    """A member is found by its name, or else by its value, so that either may change."""

    kind = "member"

    def __init__(self, cls: Any) -> None:
        super().__init__(cls, ("name", "value"), (), {})

    def read(self, value: Any) -> list[Any]:
        return [value.name, value.value if is_data(value.value) else value.name, None]

    def _made(self, values: dict[str, Any], notes: dict[str, Any], checked: bool) -> Any:
        name, value = values["name"], values["value"]
        if name in self.cls.__members__:
            return self.cls[name]
        # Numbers may be those of `auto()`, which pass to other members when one is removed.
        if type(value) is not int or issubclass(self.cls, enum.Flag):
            with suppress(ValueError):
                return self.cls(value)
        raise UnknownEnumMember(
            f"it has no member {name or value!r}", message=self.cls.__qualname__
        )


KINDS = frozenset(each.kind for each in (_NamedTuple, _Dataclass, _Model, _Enum))


@lru_cache(1024)
def record_of(cls: type) -> Record:
    """Return the stored form of a dataclass, a pydantic model, an enum or a named tuple."""
    if issubclass(cls, enum.Enum):
        return _Enum(cls)
    if is_model(cls):
        return _Model(cls)
    return _Dataclass(cls) if dataclasses.is_dataclass(cls) else _NamedTuple(cls)


def without_class(
    kind: str,
    values: dict[str, Any],
    notes: dict[str, Any],
    *,
    for_display: bool,
    audience: Audience | None,
) -> Any:
    """Return a stored value as pydantic takes it for its class: mostly as a dict of its fields."""
    if kind == _Enum.kind:
        return values["value"]
    if kind == _NamedTuple.kind:
        return tuple(values.values())
    hidden = Hidden(notes.get(_EXCLUDED, ()) if for_display or audience else ())
    if audience and _NOT_SHOWN in notes:
        hidden = Hidden(*notes[_NOT_SHOWN])
    if audience == "caller":
        values = values | notes.get(_NARROWED, {})
    shown = hidden.shown(values | notes.get(_EXTRA, {}), audience or "caller")
    return (
        shown["root"]
        if kind == _Model.kind and list(shown) == ["root"] and len(values) == 1
        else shown
    )


def _only_data(values: dict[str, Any]) -> dict[str, Any]:
    return {name: item for name, item in values.items() if is_data(item)}


def is_data(value: Any, left: int = _DATA_DEPTH_MAX) -> bool:
    """Return whether a value consists of built-in types, dates, decimals and UUIDs only."""
    cls = type(value)
    if cls not in (list, tuple, set, frozenset, dict):
        return cls in LEAVES or cls in LOWERERS
    items = [*value, *value.values()] if cls is dict else value
    return left > 0 and all(is_data(item, left - 1) for item in items)

"""Converts the state of an entity to bytes and back, through changes of its class.

A stored state is a row (see `layouts.pack`) with three items for each field: its name, a checksum
of its type hint, and its value. A number, a string, a bool and None stand for themselves, and any
other value is the bytes of `values.dump`. The name of the state's class is not stored.

A field is *hidden* if its class keeps it out of `repr` or of dumps, or serializes it in its own
way. `plain_state` masks such a field. To mark it, its checksum is stored as a float, which version
0.3.0 takes for the equal integer. A negative checksum is read as hidden too.

Up to two *notes* come before the fields. A note has three items too: the name of the first field, a
label, and a value. Earlier releases drop a note, as the field's own items follow under the same
name. The note "shared/1" has the paths of the objects that the state refers to more than once. The
note "unset/1" comes second, and has the names of the fields that a pydantic model has not set, with
spaces between them.

A field is validated only if its hint or an upgrade has changed it, so the code that wrote a
state can read it. A stored field is never dropped: an unknown one at the top is written back as it
is, and one further down makes the state unreadable.

An *upgrade* is the user's `Entity.upgrade`. It works on *plain* values, which have dicts in place
of the user's classes. A *leaf* is a value without parts, such as a string or a number.

How the result of an upgrade is matched with the stored values is frozen: see `upgraded_dicts.py`.
"""

from __future__ import annotations

import dataclasses
import logging
import re
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import Enum
from functools import cache, partial
from itertools import product
from types import FunctionType, ModuleType, UnionType
from typing import Annotated, Any, NamedTuple, Optional, TypeVar, Union, cast, get_args, get_origin
from zlib import crc32

from holon_transports.codec.registry import hinted_classes
from holon_transports.codec.stored import is_found_by_name, stored_name, struct_of
from holon_transports.errors import CodecError, UnknownEnumMember

from holon_actors.actors import register_message
from holon_actors.actors.kernel.handlers import routes_of
from holon_actors.durable.codec import (
    choices_of,
    globals_named,
    hints_by_field,
    hints_within,
    names_in,
    values,
)
from holon_actors.durable.entities.entity import Entity
from holon_actors.durable.entities.refs import allow_reply
from holon_actors.durable.entities.state import shared_objects
from holon_actors.durable.entities.state.attributes import Attributes
from holon_actors.durable.entities.state.revalidation import (
    INLINE,
    Forms,
    Restorer,
    StoredLeaves,
    are_equal,
    has_typed_dict,
    loaded_form,
    plain_of,
    stored_form,
    with_untouched,
)
from holon_actors.durable.entities.state.upgraded_dicts import (
    Origins,
    lost_field,
    parts_of,
    with_dict_classes,
)
from holon_actors.durable.errors import StateUnreadable
from holon_actors.durable.rows import Name, pack, unpack
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.resources import Resource, needs_of
from holon_actors.flows.signatures.callables import generator_kind
from holon_actors.typed_values.hint_checks import check_of
from holon_actors.typed_values.hints import hints_of
from holon_actors.util.annotations import signature_of
from holon_actors.util.values.hidden_fields import hidden_fields
from holon_actors.util.values.lazy_items import is_lazy
from holon_actors.util.values.secret_types import MASK

STATE_BYTES_MAX = 1024 * 1024

# Modules and addresses in the text of a hint, which change without the hint changing.
_INCIDENTAL = re.compile(r"(?<![\w.])[A-Za-z_][\w.<>]*\.(?=\w)| at 0x[0-9a-f]+")
_SHARED = "shared/1"
_NOT_SET = "unset/1"
_COPIES = (
    "the state refers to an object twice, and is loaded with two copies, so a change to one misses"
    " the other: store it once and refer to it by a key"
)
_TWICE = (
    "a validator of the field {!r} changes a value each time, and may change stored values again:"
    " they have a new hint, or a new place. Make it leave its own results as they are"
)
_BASE_CLASS = (
    "the upgrade has returned new dicts in the field {!r}, so objects of {} may have become their"
    " base class: change or copy the stored dicts, or return objects"
)
_KEPT = "{} keeps its stored value, which a validator would change: set it in upgrade()"
_ADDED = "upgrade() adds this field, but the state class {} does not have it"
_UNSET = object()
_NO_HINT = 0  # the checksum of a field that its next reader has to validate

_log = logging.getLogger("holon_actors.durable")


class StoredField(NamedTuple):
    """A field in the row of a state."""

    checksum: float  # of its type hint
    stored: Any  # see `stored_form`


Fields = dict[str, StoredField]  # by name


class Loaded(NamedTuple):
    """A state, and the stored fields that its class does not have."""

    state: Any
    unknown: Fields


@dataclasses.dataclass
class _Load:
    """One load of a state, and what its upgrade has done."""

    entity: Name
    # The fields as they are stored, before any upgrade.
    old: Fields
    # Whether a doubtful result is an error; see `exact` in `EntityType.load`.
    is_exact: bool
    is_upgraded: bool
    # The fields that the upgrade has returned.
    returned: dict[str, Any] = dataclasses.field(default_factory=dict)
    # Whether the upgrade has changed a field that held objects.
    has_replaced_classes: bool = False
    leaves: StoredLeaves = dataclasses.field(default_factory=StoredLeaves)
    kept_places: set[str] = dataclasses.field(default_factory=set)  # see `with_untouched`


def plain_state(data: bytes) -> Any:
    """Return a stored state as JSON data, without any of the user's classes. NaN and the
    infinities stay. Raises `CodecError`.
    """
    fields, _ = _contents_of(data)
    plain = {}
    for name, (checksum, stored) in fields.items():
        if _is_hidden(checksum):
            plain[name] = MASK
        else:
            plain[name] = loaded_form(stored, values.load_for_operator)
    return plain


class EntityType:
    """A subclass of `Entity`, and the codec of its state. The constructor checks the class, and
    raises `ConfigError`.
    """

    def __init__(self, cls: Any) -> None:
        if not (isinstance(cls, type) and issubclass(cls, Entity)):
            raise ConfigError(f"DurableEngine(entities): {cls!r} is not a subclass of Entity")
        self.cls: Any = cls
        self.name = cls._entity_name
        self.version = cls._entity_version
        self.idle_timeout_s = cls._idle_timeout_s
        where = f"entity {self.name}"
        upgrade = getattr(cls.upgrade, "__func__", None)
        if self.version > 1 and upgrade is vars(Entity)["upgrade"].__func__:
            raise ConfigError(f"{where} has version={self.version}, but no classmethod `upgrade`")
        # Any other method of this name is the application's own, such as the upgrade of a plan.
        converts_states = isinstance(vars(cls).get("upgrade"), classmethod | staticmethod)
        if self.version == 1 and converts_states:
            raise ConfigError(
                f"{where} defines `upgrade`, which is never called while its version is 1:"
                f" write class {cls.__name__}(..., version=2), or remove the method"
            )

        self._state_class = get_origin(cls._state_class) or cls._state_class
        self._hints = _hints_of_state(where, cls._state_class)
        # A state of the model `Page[Item]` may be replaced by a `Page`.
        generic = getattr(self._state_class, "__pydantic_generic_metadata__", {})
        self._accepted = (self._state_class, generic.get("origin"))
        self._checksums: dict[str, float] = {n: _checksum(hint) for n, hint in self._hints.items()}
        hidden = hidden_fields(self._state_class)
        if hidden:
            hidden_names = {*hidden.excluded, *hidden.not_in_repr, *hidden.serialized}
            for name in hidden_names & self._hints.keys():
                self._checksums[name] = float(self._checksums[name])
        # By field: the checksums with which a stored value needs no validation. Each member of a
        # union counts, as a hint may have changed from `int` to `int | None`.
        self._valid_for = {
            name: {_checksum(choice) for choice in (hint, *choices_of(hint))}
            for name, hint in self._hints.items()
        }
        # By field: the classes that its hint names.
        self._classes = {name: hinted_classes([hint]) for name, hint in self._hints.items()}
        # By field: its validator, which is built on first use.
        self._checks: dict[str, Callable[[Any], Any]] = {}
        self._warnings: set[str] = set()
        self.attributes = Attributes(self.name, self._hints)
        self.attributes.note_constructed(self.new_state().state)

        for hook in ("started", "receive", "stopped"):
            if generator_kind(getattr(cls, hook)) is not None:
                raise ConfigError(f"{where}: {hook} must not have a `yield`, or it would not run")
        self.needs = {hook: _needs(where, getattr(cls, hook)) for hook in ("started", "receive")}
        _check_call(f"{where}: __init__", "no arguments", self.cls)
        _check_call(f"{where}: receive", "(self, message, sender)", self.cls.receive, 3)
        if self.version > 1:
            _check_call(
                f"{where}: the classmethod upgrade", "(cls, state, version)", cls.upgrade, 2
            )
        self._add_handlers(where)
        allow_classes_of(cast("Any", cls))

    def _add_handlers(self, where: str) -> None:
        for message_class, route in routes_of(self.cls).items():
            self.needs[route.name] = _needs(where, route.function)
            # Another class with the same stored name may have taken over the wire name.
            register_message(message_class)

    def new_state(self) -> Loaded:
        """Return the state of an entity that has none stored."""
        return Loaded(self._state_class(), {})

    def dump(self, state: Any, unknown: Fields, *, max_bytes: float = STATE_BYTES_MAX) -> bytes:
        """Return the bytes of a state. Raises `CodecError`, also if they exceed `max_bytes`."""
        if type(state) not in self._accepted:
            expected = self._state_class.__name__
            actual = type(state).__name__
            raise CodecError(
                f"the state of entity {self.name} must be a {expected}, not a {actual}"
            )
        if not self.attributes.known.issuperset(getattr(state, "__dict__", ())):
            self.attributes.check_added(state)
        items: list[Any] = []
        extra = getattr(state, "__pydantic_extra__", None) or {}
        # The fields that may hold objects, and so have to be searched for shared ones.
        fields = {**extra}
        try:
            for name, checksum in self._checksums.items():
                value: Any = getattr(state, name, _UNSET)
                if type(value) in INLINE or (type(value) is int and value.bit_length() < 64):
                    # This repeats `stored_form` inline, which saves two calls for each field and
                    # turn.
                    items += name, checksum, value
                elif value is not _UNSET:  # a field with init=False may not be set yet
                    fields[name] = _field_of(state, name)
                    items += name, checksum, values.dump(fields[name])
            for name, value in extra.items():
                items += name, _NO_HINT, stored_form(value)
        except CodecError as error:
            raise type(error)(f"the state of entity {self.name}, field {name}: {error}") from error
        for name, field in unknown.items():
            if name not in extra:
                items += name, *field
        unset = self._hints.keys() - getattr(state, "__pydantic_fields_set__", self._hints)
        if unset:
            items[:0] = items[0], _NOT_SET, " ".join(sorted(unset))
        data = pack(*items)
        if len(data) > max_bytes:
            raise values.ValueTooLarge(
                f"the state of entity {self.name} has {len(data):,} bytes, and the limit is 1 MB"
            )
        return self._with_shared_paths(data, items, fields) if fields else data

    def _with_shared_paths(self, data: bytes, items: list[Any], fields: dict[str, Any]) -> bytes:
        """Return `data` with the note "shared/1" in front, if it needs one and there is room."""
        contents = shared_objects.contents_of(list(fields.values()))
        self.attributes.note_contents(contents)
        shared = shared_objects.shared_paths(fields, contents)
        if shared:
            with suppress(values.ValueTooLarge):
                with_paths = pack(items[0], _SHARED, values.dump(shared), *items)
                if len(with_paths) <= STATE_BYTES_MAX:
                    return with_paths
            self.warn_once(_COPIES)
        return data

    def warn_once(self, text: str) -> None:
        """Log a warning about the entity type, unless it was logged before."""
        if text not in self._warnings:
            self._warnings.add(text)
            _log.warning("entity %s: %s", self.name, text)

    def load(self, entity: Name, data: bytes, version: int, *, exact: bool = False) -> Loaded:
        """Return a stored state, upgraded to this version. Raises `StateUnreadable`.

        `exact` is for `holon entities check`. It also raises if a shared object becomes copies, if
        an upgrade adds a field that the class lacks, or if it may have lost a class or had a value
        validated twice.
        """
        if version > self.version:
            reason = f"it has version {version}, and this code has version {self.version}"
            raise StateUnreadable(*entity, None, reason)
        try:
            old, notes = _contents_of(data)
            load = _Load(entity, old, exact, is_upgraded=version < self.version)
            fields = self._upgraded(load, version) if load.is_upgraded else old
        except CodecError as error:
            raise StateUnreadable(*entity, None, str(error)) from error
        shared = notes.get(_SHARED)
        unset = set(notes.get(_NOT_SET, "").split())
        has_extra = getattr(self._state_class, "model_config", {}).get("extra") == "allow"
        accepted = fields if has_extra else self._hints
        if exact and not has_extra:
            self._check_added_fields(load)
        names = _new_names(old, fields, accepted) if shared else {}
        loaded: dict[str, Any] = {}
        for name in filter(fields.__contains__, self._hints):
            checksum, stored = fields.pop(name)
            loaded[name] = self._loaded_field(load, name, checksum, stored)
            if checksum == _NO_HINT:
                unset.discard(name)
        if has_extra:
            loaded |= _take_extra_fields(fields)
        if shared and not _join_all(loaded, shared, names):
            if exact:
                raise StateUnreadable(*entity, None, _COPIES)
            if not load.is_upgraded:  # an upgrade may have meant to separate them
                self.warn_once(_COPIES)
        if exact:
            for place in sorted(load.kept_places):
                self.warn_once(_KEPT.format(place))
        return Loaded(self._state_with(entity, loaded, unset), fields)

    def _check_added_fields(self, load: _Load) -> None:
        """Raise if the upgrade has added a field that the state class lacks."""
        for name in load.returned:
            if name not in load.old and name not in self._hints:
                raise StateUnreadable(*load.entity, name, _ADDED.format(self._state_class.__name__))

    def _loaded_field(self, load: _Load, name: str, checksum: float, stored: Any) -> Any:
        """Return the value of a field, in which validation has changed only what is new."""
        entity = load.entity
        old = load.old
        value = self._field(entity, name, checksum, stored, is_upgraded=load.is_upgraded)
        if load.has_replaced_classes and checksum == _NO_HINT:
            self._check_classes_known(entity, name, value, stored)
            reason = _lost_subclass(name, old, stored, value) if load.is_exact else None
            if reason:
                raise StateUnreadable(*entity, None, reason)
        if abs(checksum) not in self._valid_for[name]:
            if checksum == _NO_HINT and name in load.returned:
                plain = load.returned[name]
                restorer = self._restorer(name, plain, load.leaves, old)
            else:
                plain = loaded_form(stored, values.load_untyped)
                restorer = self._restorer(name, plain, None, old)
            value = self._with_stored_leaves(name, plain, value, restorer)
            if load.is_exact and restorer.has_doubt:
                raise StateUnreadable(*entity, None, _TWICE.format(name))
        if name in old and type(stored) is bytes and checksum == _NO_HINT:
            before = loaded_form(old[name].stored, values.load_untyped)
            after = values.load_untyped(stored)
            validate = partial(self._validated, name)
            value = with_untouched(validate, value, before, after, load.kept_places)
        return value

    def _state_with(self, entity: Name, loaded: dict[str, Any], unset: set[str]) -> Any:
        """Build the state from the values of its fields."""
        extra = {name: loaded.pop(name) for name in [*loaded] if name not in self._hints}
        try:
            state = struct_of(self._state_class).with_fields(loaded)
        except Exception as error:
            raise StateUnreadable(*entity, None, _reason_of(error)) from error
        self.attributes.note_constructed(state)
        getattr(state, "__pydantic_fields_set__", set()).difference_update(unset)
        if extra:
            state.__pydantic_extra__.update(extra)
        return state

    def _restorer(
        self, name: str, plain: Any, leaves: StoredLeaves | None, old: Fields
    ) -> Restorer:
        """Return what puts the stored leaves back into a field. `leaves` is None if no upgrade has
        changed the field, so that only its hint is new.
        """
        if leaves is None:
            leaves = StoredLeaves()
            leaves.add(plain, (name,))
            return Restorer(leaves)
        alike = [other for other in old if abs(old[other].checksum) in self._valid_for[name]]
        may_reorder = any(map(_may_reorder, hints_within(self._hints[name])))
        return Restorer(leaves, alike, name, has_typed_dict(self._hints[name]), may_reorder)

    def _with_stored_leaves(self, name: str, plain: Any, validated: Any, restorer: Restorer) -> Any:
        """Return a validated field without the changes that validation has repeated."""
        once = _UNSET
        twice = object()
        # The user's validators may raise anything.
        with suppress(Exception):
            once = plain_of(validated)
            if are_equal(plain, once):
                return validated
            twice = plain_of(self._validated(name, plain_of(validated)))
        return restorer.restored(validated, Forms(plain, once, twice), (name,))

    def _upgraded(self, load: _Load, first: int) -> Fields:
        """Run the upgrades from the version `first`, and return the fields. A value that they leave
        as it is keeps its classes and its checksum, also under another name.
        """
        entity = load.entity
        fields = load.old
        state: Any = {
            name: loaded_form(field.stored, values.load_untyped) for name, field in fields.items()
        }
        before = {name: stored_form(value) for name, value in state.items()}
        arguments = dict(state)
        origins = Origins(load.kept_places)
        for name, (_, stored) in fields.items():
            load.leaves.add(arguments[name], (name,))
            with suppress(CodecError):  # a class is unknown here, or has changed
                typed = loaded_form(stored, values.load_exact)
                origins.add(arguments[name], loaded_form(stored, values.load_untyped), typed)

        for version in range(first, self.version):
            try:
                state = self.cls.upgrade(state, version)
            except Exception as error:
                reason = f"its upgrade from version {version} raised {error!r}"
                raise StateUnreadable(*entity, None, reason) from error
            if not (isinstance(state, dict) and all(type(name) is str for name in state)):
                reason = f"its upgrade from version {version} returned {state!r:.40}, not a dict"
                raise StateUnreadable(*entity, None, f"{reason} of fields")

        upgraded: Fields = {}
        origins.note_result(state)
        for name, value in state.items():
            new = stored_form(value, any_class=True)
            old_name = _stored_name_of(name, arguments, state)
            if (
                old_name in before
                and type(new) is type(before[old_name])
                and new == before[old_name]
            ):
                upgraded[name] = fields[old_name]
            else:
                place = origins.origin_of(arguments.get(name))
                typed = origins.with_classes(value, tuple(self._classes.get(name, ())), place)
                upgraded[name] = StoredField(_NO_HINT, stored_form(typed, any_class=True))
        load.returned = state
        replaced = [field for field in fields.values() if field not in upgraded.values()]
        load.has_replaced_classes = any(_has_classes(stored) for _, stored in replaced)
        return upgraded

    def _field(
        self, entity: Name, name: str, checksum: float, stored: Any, *, is_upgraded: bool
    ) -> Any:
        """Return the value of a field, with the stored classes or else with those of its hint."""
        is_same = abs(checksum) in self._valid_for[name]
        failure = None
        try:
            typed = loaded_form(stored, values.load_exact)
            if is_same and all(map(is_found_by_name, self._classes[name])):
                return typed
            # The user's validators may raise anything.
            with suppress(Exception):
                validated = self._validated(name, typed)
                if validated == typed:
                    return with_dict_classes(validated, typed)
                plain = loaded_form(stored, values.load_untyped)
                if lost_field(plain, plain_of(validated)) is None:
                    return with_dict_classes(validated, typed)
        except CodecError as error:  # a class is unknown here, or has changed
            failure = error

        # The stored classes are of no use, so validation builds the value from its plain form.
        try:
            plain = loaded_form(stored, values.load_untyped)
            validated = self._validated(name, loaded_form(stored, values.load_untyped))
            lost = lost_field(plain, plain_of(validated))
        except Exception as error:
            raise StateUnreadable(*entity, name, _reason_of(error)) from error
        if lost is not None:
            raise StateUnreadable(*entity, name + lost, "this code does not know the stored field")
        alike = _guessed_classes(self._hints[name], validated, stored)
        if alike is not None:
            reason = failure or "a stored class is not valid for the type hint"
            raise StateUnreadable(*entity, name, f"{alike} have the same fields, and {reason}")
        if failure is not None and not is_upgraded:
            # The number of a removed member of an enum may be that of another one now.
            is_member = isinstance(failure, UnknownEnumMember)
            if is_member or (is_same and _has_fewer_classes(validated, stored)):
                raise StateUnreadable(*entity, name, str(failure)) from failure
        return with_dict_classes(validated, plain)

    def _check_classes_known(self, entity: Name, name: str, validated: Any, stored: Any) -> None:
        """Raise if validation has had to choose a class for a dict that an upgrade has returned."""
        for first, second in _alike_classes(self._hints[name]):
            counts = _classes_in(validated)
            counts.subtract(_stored_classes(stored))
            if counts[first] + counts[second] > 0:
                reason = (
                    f"{first.__name__} and {second.__name__} have the same fields, and the"
                    " upgrade has returned a dict whose class is unknown: change the stored dict"
                    " in place and keep its class's wire name, or return an object"
                )
                raise StateUnreadable(*entity, name, reason)

    def _validated(self, name: str, value: Any) -> Any:
        if name not in self._checks:
            self._checks[name] = check_of(self._hints[name], keep_undeclared=True, by_name=True)
        return self._checks[name](value)


def _is_hidden(checksum: float) -> bool:
    return type(checksum) is float or checksum < 0


def _contents_of(data: bytes) -> tuple[Fields, dict[str, Any]]:
    """Return the fields of a stored state, and the notes before them by their labels.

    The first two triples are taken for notes without a check. If one is an ordinary field, its
    entry has a checksum for its label, and is never looked up.
    """
    try:
        items = unpack(data)
        triples = zip(items[::3], items[1::3], items[2::3], strict=True)
        fields = {name: StoredField(checksum, stored) for name, checksum, stored in triples}
        return fields, dict(zip(items[1:6:3], items[2:6:3], strict=True))
    except ConfigError as error:
        raise CodecError(str(error)) from error
    except (ValueError, TypeError) as error:
        raise CodecError("the stored bytes are damaged") from error


def _field_of(state: Any, name: str) -> Any:
    """Return the value of a field. A lazy iterator of pydantic is first replaced with its items, or
    the next handler would empty it.
    """
    value = getattr(state, name)
    if not is_lazy(type(value)):
        return value
    # Dumping the state replaces the iterator, or raises `CodecError`.
    values.dump(state, any_class=True)
    return getattr(state, name)


def _stored_name_of(name: str, before: dict[str, Any], after: dict[str, Any]) -> str:
    """Return the field from which an upgrade has moved a value, or else its present `name`."""
    value = after[name]
    if before.get(name, _UNSET) is value:
        return name
    sources = [old for old in before if before[old] is value]
    left = [old for old in sources if after.get(old, _UNSET) is not value]
    return left[0] if len(left) == 1 else name


def _take_extra_fields(fields: Fields) -> dict[str, Any]:
    """Remove the stored fields that can be loaded, and return their values."""
    extra = {}
    for name, (_, stored) in tuple(fields.items()):
        # A field that cannot be loaded stays in `fields`, and is written back as it is.
        with suppress(CodecError):
            extra[name] = loaded_form(stored, values.load_exact)
            del fields[name]
    return extra


def _new_names(old: Fields, new: Fields, hints: dict[str, Any]) -> dict[str, str | None]:
    """Return the name that each stored field has after an upgrade, or None if that may have changed
    its value. Removed fields are left out.
    """
    unchanged = {
        old_name: name for old_name, name in product(old, new) if new[name] is old[old_name]
    }
    names: dict[str, str | None] = {
        old_name: name for old_name, name in unchanged.items() if name in hints
    }
    if len(unchanged) < len(new):
        names |= dict.fromkeys(old.keys() - unchanged.keys())
    return names


def _join_all(fields: dict[str, Any], shared: bytes, names: dict[str, str | None]) -> bool:
    """Make one object of the copies of each shared one. Returns False if some remain."""
    try:
        objects = values.load(shared)
    except CodecError:  # the class of a key has changed
        return False
    are_joined = True
    for stored_paths in objects:
        paths = [(names[name], *rest) for name, *rest in stored_paths if name in names]
        if len(paths) > 1:
            are_joined &= shared_objects.join(fields, paths)
    return are_joined


def _has_fewer_classes(value: Any, stored: bytes) -> bool:
    """Return True if objects have become dicts, as they do where a hint is `Any`."""
    data = values.dump(value, any_class=True)
    return values.classes_defined(data) < values.classes_defined(stored)


def _guessed_classes(hint: Any, validated: Any, stored: Any) -> str | None:
    """Return the names of two classes of a union that have the same fields, if the value has one of
    them. It was validated without its stored classes, so that one may be the wrong one.
    """
    if not _has_classes(stored):
        return None
    data = values.dump(validated, any_class=True)
    for first, cls in _alike_classes(hint):
        if any(stored_name(candidate).encode() in data for candidate in (first, cls)):
            return f"{first.__name__} and {cls.__name__}"
    return None


def _has_classes(stored: Any) -> bool:
    return type(stored) is bytes and bool(values.classes_defined(stored))


def _classes_in(value: Any) -> Counter[type]:
    """Return the number of objects of each class in a value, at any depth."""
    parts = [value]
    # The list grows while the loop runs.
    for part in parts:
        if isinstance(part, dict):
            parts += [*part, *part.values()]
        elif isinstance(part, list | tuple | set | frozenset | deque):
            parts += part
        else:
            cls: Any = type(part)
            declared = dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ()
            fields = getattr(cls, "model_fields", None) or [field.name for field in declared]
            parts += parts_of(part, fields).values()
    return Counter(map(type, parts))


def _stored_classes(stored: Any) -> Counter[type]:
    with suppress(CodecError):  # a class is unknown here, or has changed
        return _classes_in(loaded_form(stored, values.load_exact))
    return Counter()


def _lost_subclass(name: str, old: Fields, upgraded: Any, validated: Any) -> str | None:
    """Return a problem if an upgrade has removed objects of a class from a field, and validation
    has made others from dicts, of a base class with the same fields.
    """
    classes = _classes_in(validated)
    bases = [cls for cls in classes if cls in hinted_classes([cls]) and cls.__subclasses__()]
    if not bases or name not in old:
        return None
    added = classes - _stored_classes(upgraded)
    removed = _stored_classes(old[name].stored) - classes
    for cls, base in product(removed, bases):
        if base in added and issubclass(cls, base) and hints_by_field(cls) == hints_by_field(base):
            return _BASE_CLASS.format(name, cls.__name__)
    return None


def _alike_classes(hint: Any) -> Iterator[tuple[type, type]]:
    """Yield the pairs of classes in a union that have the same fields, at any depth of a hint."""
    classes = hinted_classes([hint])
    for part in hints_within(hint):
        by_fields: dict[frozenset[tuple[str, str]], type] = {}
        for cls in choices_of(part):
            if cls not in classes or issubclass(cls, Enum):
                continue
            fields = frozenset(
                (name, _text_of(field_hint)) for name, field_hint in hints_by_field(cls).items()
            )
            first = by_fields.setdefault(fields, cls)
            if first is not cls:
                yield first, cls


def _reason_of(error: Exception) -> str:
    """Describe an error in one line. Of a pydantic error, only the first problem is given."""
    details = getattr(error, "errors", None)
    if not callable(details):
        return f"{type(error).__name__}: {error}"
    first = details()[0]
    where = "".join(f"[{step!r}]" for step in first["loc"])
    return f"{where} {first['msg']}".lstrip()


def _checksum(hint: Any) -> int:
    """Return a number that changes with a hint, and with the fields of the classes that it
    names.
    """
    classes = []
    for cls in hinted_classes([hint]):
        fields = [
            f"{name}: {_text_of(field_hint)}" for name, field_hint in hints_by_field(cls).items()
        ]
        classes.append(" ".join([cls.__name__, *fields, *getattr(cls, "__members__", ())]))
    description = ";".join([_text_of(hint), *sorted(classes)])
    return crc32(description.encode()) or 1  # 0 is `_NO_HINT`.


def _may_reorder(hint: Any) -> bool:
    """Return whether a hint is that of a sequence with a validator of its own."""
    if get_origin(hint) is not Annotated:
        return False
    annotated, *notes = get_args(hint)
    is_sequence = get_origin(annotated) in (list, tuple, deque)
    return is_sequence and any(hasattr(note, "func") for note in notes)


def _text_of(hint: Any) -> str:
    """Return a hint as a string that depends neither on its spelling nor on the version of
    Python.
    """
    origin = get_origin(hint)
    if origin is None:
        return hint.__name__ if isinstance(hint, type) else _INCIDENTAL.sub("", repr(hint))
    parts = [*map(_text_of, get_args(hint))]
    if origin in (Union, UnionType):
        return "|".join(sorted(parts))
    return f"{_text_of(origin)}[{','.join(parts)}]"


def _hints_of_state(where: str, hint: Any) -> dict[str, Any]:
    """Return the hints of the fields of a state class, which may have type arguments."""
    cls = get_origin(hint) or hint
    if cls is None or isinstance(cls, TypeVar):
        raise ConfigError(f"{where} has no state class: derive it from Entity[State]")
    if isinstance(cls, type) and dataclasses.is_dataclass(cls):
        fields = dataclasses.fields(cls)
        hints = hints_by_field(cls)
        required = [
            field.name
            for field in fields
            if field.init and field.default is field.default_factory is dataclasses.MISSING
        ]
        arguments = dict(zip(getattr(cls, "__parameters__", ()), get_args(hint), strict=False))
        by_field = {}
        for field in fields:
            applied = _applied(hints.get(field.name, Any), arguments)
            by_field[field.name] = Optional[applied] if field.default is None else applied  # noqa: UP045
    elif hasattr(cls, "model_fields"):
        required = [name for name, info in cls.model_fields.items() if info.is_required()]
        cls.model_rebuild(raise_errors=False)  # for classes that are defined after it
        by_field = hints_by_field(cls)
    else:
        raise ConfigError(f"{where}: its state {cls!r} must be a dataclass or a pydantic model")
    if required:
        raise ConfigError(f"{where}: the field {required[0]!r} of {cls.__name__} needs a default")
    try:
        cls()
    except Exception as error:
        raise ConfigError(f"{where}: {cls.__name__}() fails: {_reason_of(error)}") from error
    return by_field


def _applied(hint: Any, arguments: dict[Any, Any]) -> Any:
    """Return a hint with type arguments in place of its type variables."""
    if isinstance(hint, TypeVar):
        return arguments.get(hint, hint)
    variables = () if isinstance(hint, type) else getattr(hint, "__parameters__", ())
    if not variables:
        return hint
    return hint[tuple(arguments.get(variable, variable) for variable in variables)]


def _check_call(subject: str, parameters: str, function: Any, count: int = 0) -> None:
    """Raise `ConfigError` unless a function can be called with `count` arguments."""
    try:
        needed = {} if isinstance(function, type) else needs_of(function)
        signature = signature_of(function, follow_wrapped=False)
        resources = {name: None for name in needed if name in signature.parameters}
        signature.bind(*[None] * count, **resources)
    except TypeError as error:
        raise ConfigError(f"{subject} must take {parameters}: {error}") from None


def _needs(where: str, hook: Callable[..., Any]) -> dict[str, Resource[Any]]:
    needed = needs_of(hook)
    for resource in needed.values():
        if resource.scope != "engine":
            raise ConfigError(f'{where}.{hook.__name__} needs {resource.name!r} with scope="call"')
    return needed


@cache
def allow_classes_of(cls: Any) -> None:
    """Allow the classes that the state of an entity and the hints of its handlers name, and
    those of its replies, its events and the results of its jobs.

    These are taken from its code, and not from the values that occur, so that a process which has
    just started can read all that an earlier one has stored.
    """
    hints = []
    for method in (cls.receive, *(route.function for route in routes_of(cls).values())):
        needed = needs_of(method)
        hints += [hint for name, hint in hints_of(method).items() if name not in needed]
    for hint in (cls._state_class, *hints):
        values.allow_type(hint)
    classes, flows = _named_in(cls)
    for named_class in (*hinted_classes(hints), *classes):
        allow_reply(named_class)
    for named_class in classes:
        values.allow_type(named_class)
    for flow in flows:
        values.allow_flow(flow)


def _named_in(cls: type) -> tuple[list[Any], list[Flow[Any, Any]]]:
    """Return the classes and the flows that the methods of an entity use, also through the
    functions of their modules.
    """
    bases = [base for base in cls.__mro__ if base not in Entity.__mro__]
    modules = {base.__module__ for base in bases}
    pending: list[Any] = []
    for base in bases:
        pending += [getattr(member, "__func__", member) for member in vars(base).values()]
    classes: dict[Any, None] = {}
    flows: list[Flow[Any, Any]] = []
    functions: set[FunctionType] = set()
    # The list grows while the loop runs.
    for value in pending:
        if issubclass(type(value), type):  # `isinstance` would load a lazy proxy
            classes[value] = None
        elif issubclass(type(value), Flow):
            flows.append(value)
        elif type(value) is FunctionType and value.__module__ in modules and value not in functions:
            functions.add(value)
            pending += _used_by(value)
    return list(classes), flows


def _used_by(function: FunctionType) -> list[Any]:
    """Return the globals and variables that a function uses, also as attributes of modules."""
    names = list(names_in(function.__code__))
    used = globals_named(names, function.__globals__)
    for cell in function.__closure__ or ():
        # An empty cell raises `ValueError`.
        with suppress(ValueError):
            used.append(cell.cell_contents)
    for module in [value for value in used if type(value) is ModuleType]:
        used += globals_named(names, vars(module))
    return used

"""Loads the fields of a stored state, one by one.

A field is validated only if its hint or an upgrade has changed it, so the code that wrote a state
can read it. Validation drops no stored field. It turns an object into one of another class only
after an upgrade, or if the new hint names no class.

A *plain* value has dicts in place of the user's classes. A *leaf* is a value without parts, such as
a string or a number.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from holon_transports.codec.classes.plain_fields import use_own_names
from holon_transports.codec.registry import hinted_classes
from holon_transports.codec.stored import Carried, is_found_by_name
from holon_transports.errors import ClassChanged, CodecError, UnknownClass, UnknownEnumMember

from holon_actors.durable.codec import choices_of, hints_within, values
from holon_actors.durable.entities.state.declarations import reason_of
from holon_actors.durable.entities.state.hint_checksums import checksum_of, may_reorder
from holon_actors.durable.entities.state.lost_classes import (
    alike_classes,
    classes_in,
    find_classes,
    guessed_classes,
    has_fewer_classes,
    lost_class,
    lost_subclass,
    stored_classes,
)
from holon_actors.durable.entities.state.revalidation import (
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
from holon_actors.durable.entities.state.stored_fields import (
    Fields,
)
from holon_actors.durable.entities.state.upgraded_dicts import (
    lost_field,
    with_dict_classes,
)
from holon_actors.durable.errors import StateUnreadable
from holon_actors.durable.rows import Name
from holon_actors.typed_values.hint_checks import check_of

NO_HINT = 0  # the checksum of a field that its next reader has to validate

_TWICE = (
    "a validator of the field {!r} changes a value each time, and may change stored values again:"
    " they have a new hint, or a new place. Make it leave its own results as they are"
)
_OTHER_CLASS = (
    "a stored {} would become another class: name it in the hint, or increase version and convert"
    " it in upgrade()"
)
_UNSET = object()


@dataclasses.dataclass
class Load:
    """One load of a state, and what its upgrade has done."""

    entity: Name
    # The fields as they are stored, before any upgrade.
    old: Fields
    # Whether a doubtful result is an error; see `exact` in `StateCodec.load`.
    is_exact: bool
    is_upgraded: bool
    # The fields that the upgrade has returned.
    returned: dict[str, Any] = dataclasses.field(default_factory=dict)
    # Whether the upgrade has changed a field that held objects.
    has_replaced_classes: bool = False
    leaves: StoredLeaves = dataclasses.field(default_factory=StoredLeaves)
    kept_places: set[str] = dataclasses.field(default_factory=set)  # see `with_untouched`
    carried: Carried = dataclasses.field(default_factory=Carried)


class FieldLoader:
    """Loads the fields of one state class, which has these hints.

    Attributes:
        classes: By field, the classes that its hint names.
    """

    def __init__(self, hints: dict[str, Any]) -> None:
        self._hints = hints
        self.classes = {name: hinted_classes([hint]) for name, hint in hints.items()}
        # By field: the checksums with which a stored value needs no validation. Each member of a
        # union counts, as a hint may have changed from `int` to `int | None`.
        self._valid_for = {
            name: {checksum_of(choice) for choice in (hint, *choices_of(hint))}
            for name, hint in hints.items()
        }
        # By field: its validator, which is built on first use.
        self._checks: dict[str, Callable[[Any], Any]] = {}

    def load(self, load: Load, name: str, checksum: float, stored: Any) -> Any:
        """Return the value of a field, in which validation has changed only what is new."""
        entity = load.entity
        old = load.old
        value = self._restore(load, name, checksum, stored)
        if load.has_replaced_classes and checksum == NO_HINT:
            self._check_classes_known(entity, name, value, stored)
            reason = lost_subclass(name, old, stored, value) if load.is_exact else None
            if reason:
                raise StateUnreadable(*entity, None, reason)
        if abs(checksum) not in self._valid_for[name]:
            if checksum == NO_HINT and name in load.returned:
                plain = load.returned[name]
                restorer = self._restorer(name, plain, load.leaves, old)
            else:
                plain = loaded_form(stored, values.load_untyped)
                restorer = self._restorer(name, plain, None, old)
            value = self._with_stored_leaves(name, plain, value, restorer)
            if load.is_exact and restorer.has_doubt:
                raise StateUnreadable(*entity, None, _TWICE.format(name))
        if name in old and type(stored) is bytes and checksum == NO_HINT:
            before = loaded_form(old[name].stored, values.load_untyped)
            after = values.load_untyped(stored)
            validate = partial(self._validated, name)
            value = with_untouched(validate, value, before, after, load.kept_places)
        return value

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
        has_other_order = any(map(may_reorder, hints_within(self._hints[name])))
        return Restorer(leaves, alike, name, has_typed_dict(self._hints[name]), has_other_order)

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

    def _restore(self, load: Load, name: str, checksum: float, stored: Any) -> Any:
        """Return the value of a field, with the stored classes or else with those of its hint."""
        is_same = abs(checksum) in self._valid_for[name]
        is_new = type(stored) is bytes and not values.is_old(stored)
        may_convert = load.is_upgraded or not (is_same or self.classes[name])
        keeps_classes = is_new and not may_convert
        failure = None
        try:
            typed = _load_typed(load, stored) if type(stored) is bytes else stored
        except CodecError as error:  # A class is unknown here, or has changed.
            if is_new and isinstance(error, ClassChanged):
                raise StateUnreadable(*load.entity, name, str(error)) from error
            failure = error
        else:
            if is_same and all(map(is_found_by_name, self.classes[name])):
                return typed
            value = self._validate_typed(load, name, typed, stored, keeps_classes)
            if value is not _UNSET:
                return value

        # The stored classes are of no use, so validation builds the value from its plain form.
        value = self._validate_plain(load.entity, name, stored, keeps_classes)
        alike = guessed_classes(self._hints[name], value, stored)
        if alike is not None:
            reason = failure or "a stored class is not valid for the type hint"
            raise StateUnreadable(*load.entity, name, f"{alike} have the same fields, and {reason}")
        if failure is not None and not load.is_upgraded:
            # The number of a removed member of an enum may be that of another one now.
            is_member = isinstance(failure, UnknownEnumMember)
            if is_member or (is_same and has_fewer_classes(value, stored)):
                raise StateUnreadable(*load.entity, name, str(failure)) from failure
        return value

    def _validate_typed(
        self, load: Load, name: str, typed: Any, stored: Any, keeps_classes: bool
    ) -> Any:
        """Validate a value that has its stored classes. Return `_UNSET` if that fails or loses
        something.
        """
        with suppress(Exception):  # The user's validators may raise anything.
            validated = self._validated(name, typed)
            if load.carried and stored_form(validated) == stored_form(typed):
                return typed  # Validation copies named tuples, without what they carry.
            is_whole = validated == typed
            if not is_whole:
                plain = loaded_form(stored, values.load_untyped)
                is_whole = lost_field(plain, plain_of(validated)) is None
            if is_whole and not (keeps_classes and lost_class(find_classes(typed), validated)):
                return with_dict_classes(validated, typed)
        return _UNSET

    def _validate_plain(self, entity: Name, name: str, stored: Any, keeps_classes: bool) -> Any:
        """Validate the plain form of a stored value. Raises `StateUnreadable`."""
        try:
            classes = values.find_stored_classes(stored) if keeps_classes else []
        except UnknownClass as error:
            raise StateUnreadable(*entity, name, str(error)) from error
        try:
            plain = loaded_form(stored, values.load_untyped)
            validated = self._validated(name, loaded_form(stored, values.load_untyped))
            lost = lost_field(plain, plain_of(validated))
        except Exception as error:  # noqa: BLE001  # The user's code may raise anything.
            raise StateUnreadable(*entity, name, reason_of(error)) from choose_cause(error)
        if lost is not None:
            raise StateUnreadable(*entity, name + lost, "this code does not know the stored field")
        converted = lost_class(classes, validated) if classes else None
        if converted is not None:
            raise StateUnreadable(*entity, name, _OTHER_CLASS.format(converted.__qualname__))
        return with_dict_classes(validated, plain)

    def _check_classes_known(self, entity: Name, name: str, validated: Any, stored: Any) -> None:
        """Raise if validation has had to choose a class for a dict that an upgrade has returned."""
        for first, second in alike_classes(self._hints[name]):
            counts = classes_in(validated)
            counts.subtract(stored_classes(stored))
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
        return self._checks[name](use_own_names(value, self._hints[name]))


def _load_typed(load: Load, data: bytes) -> Any:
    """Return the value of a field. Its objects carry the stored fields that their classes lack."""
    with suppress(CodecError):
        return values.load_exact(data)
    carried = Carried()
    value = values.load_carrying(data, carried)
    load.carried.update(carried)
    return value


def choose_cause(error: Exception) -> Exception | None:
    """Return the cause of a `StateUnreadable`, which logs show. An error of pydantic is left out,
    because its text quotes the stored values, with their hidden fields.
    """
    return None if callable(getattr(error, "errors", None)) else error

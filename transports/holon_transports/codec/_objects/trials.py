"""Finds out which attributes of a dataclass have to be stored beside its fields.

A *load* restores a stored object. It calls the constructor with the stored fields, and code such as
`__post_init__` then *derives* the other attributes again. That gives a wrong value if an attribute
came from an `InitVar`, or if a field has changed since. A *trial* detects this: it constructs a
copy from the fields, and compares it with the original. That is a guess, as a constructor may have
effects. It is frozen, because the stored bytes depend on the outcome.

A trial runs the user's code, so it is kept rare. An object needs none if its constructor only sets
its fields and it has no other attribute. For the rest, the outcome is remembered by a hash of the
contents, so an object is tried again only when it has changed.

An attribute is *data* if it consists only of built-in types, dates, decimals and UUIDs.
"""

import enum
import inspect
import pickle
from collections.abc import Callable
from copy import deepcopy
from hashlib import blake2b
from itertools import repeat
from typing import Any

from holon_actors.util.values.deprecated_fields import get_field
from holon_transports.codec._objects.attributes import DATA_DEPTH_MAX, attributes_of, is_data

_ABSENT = object()

# The outcomes of all classes together take about 10 MB at most.
_OUTCOMES_MAX = 50_000
_outcomes: dict[tuple[object, bytes], Any] = {}


class Trials:
    """The trials of one class.

    Args:
        fields: The names of the stored fields.
        construct: Makes an object from its fields, as a load does.
        has_init_vars: Whether the constructor has a parameter that is no field.
    """

    def __init__(
        self,
        fields: tuple[str, ...],
        construct: Callable[[dict[str, Any]], Any],
        *,
        has_init_vars: bool = False,
    ) -> None:
        self._fields = fields
        self._construct = construct
        self._has_init_vars = has_init_vars

    def is_restored(self, value: Any, derived: dict[str, Any]) -> bool:
        """Return whether the constructor derives the data attributes `derived` again, and leaves
        alone what the fields contain.
        """
        if not derived and all(map(_is_shallow, self._fields_of(value).values())):
            return True
        return self._remembered(self._try_data, value, derived)

    def _try_data(self, value: Any, derived: dict[str, Any]) -> bool:
        """Do the trial for `is_restored`."""
        fields = self._fields_of(value)
        nested = {name: field for name, field in fields.items() if not _is_shallow(field)}
        try:
            copy = self._construct(deepcopy(fields))
            attributes = attributes_of(copy, self._fields)
            if derived != {name: attributes[name] for name in derived if name in attributes}:
                return False
            return nested == {name: getattr(copy, name) for name in nested}
        except Exception:  # noqa: BLE001 - a user's field may refuse to be copied or compared
            return not derived

    def underivable(self, value: Any, attributes: dict[str, Any]) -> dict[str, Any]:
        """Return those `attributes` that are not data, and that the constructor would get wrong."""
        # Without an `InitVar`, only enums count. Any other object is taken for a cache, which a
        # load may create again.
        objects = {}
        for name, attribute in attributes.items():
            is_candidate = self._has_init_vars or isinstance(attribute, enum.Enum)
            if is_candidate and not is_data(attribute):
                objects[name] = attribute
        if not objects:
            return {}
        wrong_names = self._remembered(self._try_objects, value, objects)
        return {name: objects[name] for name in wrong_names}

    def _try_objects(self, value: Any, objects: dict[str, Any]) -> list[str]:
        """Do the trial for `underivable`. Returns the names of the objects that come out wrong."""
        differing = self._differing(value, objects)
        if not differing:
            return []
        # An object that differs between any two copies, such as a random generator, is not wrong.
        copy = self._copy_of(value)
        of_copy = {name: getattr(copy, name) for name in differing if hasattr(copy, name)}
        always_differing = self._differing(value, of_copy)
        return [name for name in differing if name not in always_differing]

    def _differing(self, value: Any, attributes: dict[str, Any]) -> list[str]:
        """Return the names of the `attributes` that differ in a new copy of `value`."""
        if not attributes:
            return []
        copy = self._copy_of(value)
        names = []
        for name, attribute in attributes.items():
            # An attribute that the copy lacks is a lazy cache, unless an `InitVar` may have set it.
            if_missing = _ABSENT if self._has_init_vars else attribute
            if not _is_alike(attribute, getattr(copy, name, if_missing)):
                names.append(name)
        return names

    def given(self, value: Any, attributes: dict[str, Any]) -> dict[str, Any]:
        """Return those `attributes` that the constructor neither derives nor generates.

        An attribute is generated if it differs between two copies, as a random id does.
        """
        if not attributes:
            return {}
        first_copy = self._copy_of(value)
        second_copy = self._copy_of(value)
        result = {}
        for name, attribute in attributes.items():
            derived = getattr(first_copy, name, _ABSENT)
            is_generated = not _is_alike(derived, getattr(second_copy, name, _ABSENT))
            if not is_generated and not _is_alike(derived, attribute):
                result[name] = attribute
        return result

    def _copy_of(self, value: Any) -> Any:
        """Return what a load would make of `value`, or `value` itself if that is not safe."""
        try:
            # The constructor may change its arguments, so it must not get the original fields.
            fields = deepcopy(self._fields_of(value))
        except Exception:  # noqa: BLE001 - a user's field may refuse to be copied
            return value
        return self._construct(fields)

    def _fields_of(self, value: Any) -> dict[str, Any]:
        return {name: get_field(value, name) for name in self._fields}

    def _remembered[T](
        self, trial: Callable[[Any, dict[str, Any]], T], value: Any, attributes: dict[str, Any]
    ) -> T:
        """Return `trial(value, attributes)`, which runs only for contents that it has not seen."""
        try:
            # Pickle sees the same state as `deepcopy`. Its bytes are only hashed, and never loaded.
            contents = pickle.dumps((self._fields_of(value), attributes))
        except Exception:  # noqa: BLE001 - such as for a lock, or a class within a function
            return trial(value, attributes)
        key = (trial, blake2b(contents, digest_size=16).digest())
        outcome: T | None = _outcomes.get(key)
        if outcome is None:
            outcome = trial(value, attributes)
            if len(_outcomes) >= _OUTCOMES_MAX:
                _outcomes.clear()
            _outcomes[key] = outcome
        return outcome


def _is_shallow(field: Any) -> bool:
    """Return whether the shallow copy that a load makes protects a field from a constructor."""
    return isinstance(field, enum.Enum) or is_data(field, 1)


def _is_alike(one: Any, other: Any, depth_left: int = DATA_DEPTH_MAX) -> bool:
    """Return False if two values are known to differ.

    Objects without an equality of their own are compared by their attributes, so two locks are
    alike.
    """
    cls = type(one)
    if one is other or not depth_left:
        return True
    if cls is not type(other):
        return False
    if isinstance(one, list | tuple):
        return len(one) == len(other) and all(map(_is_alike, one, other, repeat(depth_left - 1)))
    if isinstance(one, dict):
        return _is_alike([*one.items()], [*other.items()], depth_left)
    if isinstance(one, type | enum.Enum):
        return False
    if inspect.isroutine(one):  # A closure or a bound method is a new object each time.
        return getattr(one, "__qualname__", None) == getattr(other, "__qualname__", None)
    if inspect.getattr_static(cls, "__eq__") is object.__eq__:
        return _is_alike(attributes_of(one, ()), attributes_of(other, ()), depth_left)
    try:
        equal = one == other
        if hasattr(equal, "all"):  # An array is compared item by item.
            equal = equal.all()
        return bool(equal)
    except Exception:  # noqa: BLE001 - a user's `__eq__` may raise anything
        return True

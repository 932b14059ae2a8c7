"""Fails a turn that assigns an attribute which would be lost.

A *turn* is an entity's handling of one message, which is committed as a whole or not at all.

Only the fields of a state are stored, and a load derives all other attributes again. So a handler
that assigns a public one, as in `self.state.visits += 1`, gets a `CodecError` unless a load gives
the same value. The same holds for the objects in the state.

An assignment is detected by comparing the identity of the attribute's value before and after the
turn. A change within the same value is not detected: such a value is taken for a cache. Private
attributes and cached properties are taken for caches too.
"""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from holon_transports.codec.adapters import refusing_torch
from holon_transports.errors import CodecError

from holon_actors.persistence.codec import value_digest, wire_digest
from holon_actors.stored.states.shared_objects import Contents, find_contents
from holon_actors.util.values.deprecated_fields import get_field


class Attribute(NamedTuple):
    """An attribute that is not a field. Holding `owner` keeps its id from being reused."""

    owner: Any
    name: str
    value: Any


AttributeValues = dict[tuple[int, str], Attribute]  # by the id of the owner, and the name


class Attributes:
    """The public attributes that the states of one class have besides their `fields`."""

    def __init__(self, subject: str, fields: Iterable[str]) -> None:
        self._subject = subject  # such as "entity Account"
        self.fields = (*fields, "__pydantic_extra__")
        # The names that a state may have: fields, and private and derived attributes.
        self.known = set(self.fields)
        self._derived: set[str] = set()  # the public attributes that a constructor has set
        self._has_nested = False  # whether an object in a state has had a public attribute
        # Whether the states have any public attributes besides fields, so that turns need a check.
        self.exist = False

    def note_constructed(self, state: Any) -> None:
        """Note the attributes of a state that its constructor has just returned."""
        for name in attributes_of(state).keys() - self.known:
            self.known.add(name)
            if not name.startswith("_"):
                self._derived.add(name)
                self.exist = True

    def note_contents(self, contents: Contents) -> None:
        """Note whether the objects in a state have public attributes."""
        if contents.public_names:
            self._has_nested = True
            self.exist = True

    def check_added(self, state: Any) -> None:
        """Raise `CodecError` if a state has a public attribute that no constructor has set."""
        for name in sorted(attributes_of(state).keys() - self.known):
            is_cached_property = hasattr(getattr(type(state), name, None), "__get__")
            if is_cached_property:
                continue
            if not name.startswith("_"):
                raise self._not_a_field(state, name)
            self.known.add(name)

    def values_in(self, state: Any) -> AttributeValues:
        """Return the public attributes of a state, and of the objects in it at any depth."""
        places = [(state, name) for name in sorted(self._derived)]
        if self._has_nested:
            contents = find_contents([get_field(state, name, None) for name in self.fields])
            for cls, names in contents.public_names.items():
                places += [(owner, name) for name in names for owner in contents.objects[cls]]
        return {
            (id(owner), name): Attribute(owner, name, getattr(owner, name, None))
            for owner, name in places
        }

    def check_assigned(
        self, before: AttributeValues, after: AttributeValues, load: Callable[[], Any]
    ) -> None:
        """Raise `CodecError` if a turn has assigned a value that the next load would not give.
        `load` returns the state as that load would, and is called only after an assignment.
        """
        digests = _Digests()
        assigned = []
        for place, attribute in after.items():
            if place not in before or not digests.are_equal(before[place].value, attribute.value):
                assigned.append(attribute)
        if not assigned:
            return
        # A loaded object is recognized by its fields, as it may have another position in a set.
        assigned_names = {attribute.name for attribute in assigned}
        loaded: dict[tuple[bytes | None, str], list[Any]] = {}
        for owner, name, value in self.values_in(load()).values():
            if name in assigned_names:
                loaded.setdefault((digest_or_none(owner, value_digest), name), []).append(value)
        for owner, name, value in assigned:
            candidates = loaded.get((digest_or_none(owner, value_digest), name), [])
            # The constructor of a new object may have set a container that has changed since.
            may_be_cache = (id(owner), name) not in before and isinstance(value, dict | list | set)
            if may_be_cache and type(value) in map(type, candidates):
                continue
            if not any(digests.are_equal(value, candidate) for candidate in candidates):
                raise self._not_a_field(owner, name)

    def _not_a_field(self, owner: Any, name: str) -> CodecError:
        return CodecError(
            f"the state of {self._subject} has an attribute {name!r}, which cannot be"
            f" stored: it is not a field of {type(owner).__name__}, with a type hint"
        )


class _Digests:
    """Digests each value only once, as many objects may refer to the same parent. The cache is by
    `id()`, so the values have to outlive it.
    """

    def __init__(self) -> None:
        self._by_id: dict[int, bytes | None] = {}

    def of(self, value: Any) -> bytes | None:
        if id(value) not in self._by_id:
            self._by_id[id(value)] = digest_or_none(value)
        return self._by_id[id(value)]

    def are_equal(self, first: Any, second: Any) -> bool:
        return first is second or self.of(first) == self.of(second)


def digest_or_none(value: Any, digest: Callable[[Any], bytes] = wire_digest) -> bytes | None:
    """Return the digest of a value, or None if it has none, such as a lock.

    A tensor has none either: one that turns keep up to date is rounded otherwise than after a load.
    """
    try:
        with refusing_torch():
            return digest(value)
    except CodecError:
        return None


def attributes_of(value: Any) -> dict[str, Any]:
    """Return the dict of an object, or an empty one."""
    return getattr(value, "__dict__", {})

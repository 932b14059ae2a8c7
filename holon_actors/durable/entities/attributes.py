"""Watches the attributes of a state, and of the objects in it, that are no fields.

A load derives them again, so a turn fails if it changes a public one to a value that a load would
not give. What working programs do too is only logged: they keep caches in private attributes and in
classes, and may never read an attribute that a change of the fields has outdated.
"""

from __future__ import annotations

import dataclasses
import logging
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, NamedTuple

from holon_transports.codec.stored import is_data
from holon_transports.errors import CodecError

from holon_actors.durable.codec import value_digest, wire_digest
from holon_actors.durable.entities.cached_values import CachedValues, cached_in, cached_properties
from holon_actors.durable.entities.object_contents import RANDOM, Path, values_in
from holon_actors.durable.entities.shared_objects import (
    Objects,
    is_mutable,
    objects_in,
    other_attributes,
    public_attributes,
)
from holon_actors.typed_values.hints import resolved_hints

Digests = dict[tuple[int, str], tuple[Any, bytes | None]]  # (id, attribute): (object, digest)

_COMPARED_TURNS = 16  # for each class of messages; later ones at growing intervals
_DIFFERS = (
    "the attribute {!r} of {} is not stored, and a load would give it another value than the"
    " handlers see; make it a field, or a property, or keep a cache in an attribute of the entity"
)
_CACHED = (
    "a handler has changed the cached property {!r} of {}, which is not stored; unless a load would"
    " compute the same value, make it a field"
)
_CHANGED = (
    "a load changes the field {!r}, so the handlers see another value than the stored"
    " one: make `__post_init__` or `model_post_init` leave what its fields contain as it is"
)


class _Value(NamedTuple):
    """A value within an attribute. It is the same for an equal state."""

    place: tuple[str, str, Path]  # the name of the owner's class, the attribute, the path in that
    content: object


Values = dict[tuple[int, object], _Value]  # by the id of the owner, and the place


@dataclasses.dataclass
class Watched:
    """The attributes of one state: the `digests` of the public ones after the latest turn, and the
    `values` in all after the load or the latest comparison.
    """

    digests: Digests
    values: Values = dataclasses.field(default_factory=dict)
    owners: object = None  # so that no other object gets their ids
    cached: CachedValues | None = None


class Attributes:
    """The attributes that the states of one entity type have had besides their `fields`. `nested`
    are the classes that the hints of those name.
    """

    def __init__(self, name: str, cls: type, fields: Iterable[str], nested: Iterable[type]) -> None:
        self._name, self._package = name, cls.__module__.partition(".")[0]
        self._fields = (*fields, "__pydantic_extra__")
        self.known = {*self._fields}  # and the private ones, and those that a constructor derives
        self._has_nested = self._has_nested_public = False  # in a dumped state
        # The public containers of the class, and the public attributes that are known.
        self._derived = {name for name in _unhinted_containers(cls) if not name.startswith("_")}
        self._private: set[str] = set()
        self._of_classes = {  # all entities share these
            (each, own): _digest_of(getattr(each, own), wire_digest)
            for each in (cls, *nested)
            for own in _unhinted_containers(each) - (self._derived if each is cls else set())
        }
        self._has_cached, self._has_nested_cached = bool(cached_properties(cls)), False
        self._has_post_init = any(map(_has_post_init, (cls, *nested)))
        self._turns: Counter[type] = Counter()  # by the class of the message
        self._warnings: set[str] = set()

    @property
    def are_watched(self) -> bool:
        """True if there is something to check after a turn."""
        has_attributes = self._derived or self._has_nested or self._of_classes or self._private
        return bool(has_attributes or self._has_post_init or self._has_cached)

    def note(self, state: Any) -> None:
        """Note the attributes of a state that its constructor has made."""
        added = _own_attributes(state).keys() - self.known
        self.known |= added
        self._private |= {name for name in added if name.startswith("_")}
        self._derived |= added - self._private

    def note_nested(self, objects: Objects) -> None:
        """Note the attributes of the objects in a state."""
        if not self._has_nested_cached and any(cached_in(objects)):
            self._has_cached = self._has_nested_cached = True
        for _, name in other_attributes(objects) if objects else ():
            self._has_nested = True
            self._has_nested_public |= not name.startswith("_")

    def check_added(self, state: Any) -> None:
        """Raise `CodecError` if a state has a public attribute that no constructor has made."""
        for name in sorted(attributes_of(state).keys() - self.known):
            if hasattr(getattr(type(state), name, None), "__get__"):  # a cached property
                continue
            if not name.startswith("_"):
                raise self._not_a_field(state, name)
            self.known.add(name)
            self._private.add(name)

    def watch(self, state: Any) -> Watched:
        """Return the attributes of a state before its first turn."""
        watched = Watched(self._digests(state))
        if self.are_watched:
            with suppress(Exception):  # of the user's classes; a warning must not fail the turn
                watched.values, watched.owners = self._values(state)
            self.check_cached(state, watched)
        return watched

    def check_cached(
        self, state: Any, watched: Watched, *, is_compared: bool = True, is_same: bool = False
    ) -> None:
        """Log the cached properties whose values have changed. See `CachedValues.changes`."""
        if not self._has_cached:
            return
        cached = watched.cached = watched.cached or CachedValues(self._package, self._stored_ids)
        with suppress(Exception):  # as in `watch`
            objects = self._objects_in(state) if self._has_nested_cached else {}
            objects.setdefault(type(state), []).append(state)
            for each in cached.changes(state, objects, is_compared=is_compared, is_same=is_same):
                self.warn_once(_CACHED.format(*each))

    def _stored_ids(self, state: Any) -> set[int]:
        objects = (each for alike in self._objects_in(state).values() for each in alike)
        return {id(state), *(id(each) for each in objects if is_mutable(type(each)))}

    def check(
        self, state: Any, watched: Watched, load: Callable[[], Any], handled: type, is_same: bool
    ) -> None:
        """Note the attributes after a turn. Raises `CodecError` if it has changed a public one to a
        value that `load` would not derive again. `is_same` tells that it has changed no field.
        """
        before, after = watched.digests, self._digests(state)
        if changed := [key for key in after if after[key][1] != before.get(key, (None, b""))[1]]:
            of_load = self._digests(loaded := load()).items()
            derived = {(_digest_of(owner), name, own) for (_, name), (owner, own) in of_load}
            for key in changed:
                (owner, own), name = after[key], key[1]
                is_of_class = owner is state and name not in attributes_of(loaded)
                if (is_of_class and key in before) or (_digest_of(owner), name, own) not in derived:
                    raise self._not_a_field(owner, name)
        watched.digests = after
        self._turns[handled] = count = self._turns[handled] + 1
        is_compared = count <= _COMPARED_TURNS or count.bit_count() == 1
        self.check_cached(state, watched, is_compared=is_compared, is_same=is_same)
        if is_compared:  # a constructor may be slow
            self.compare(state, watched, load)

    def compare(self, state: Any, watched: Watched, load: Callable[[], Any]) -> None:
        """Log the attributes that `load` would give other values."""
        with suppress(Exception):  # as in `watch`
            for (cls, name), digest in self._of_classes.items():
                if _digest_of(getattr(cls, name), wire_digest) != digest:
                    self.warn_once(_DIFFERS.format(name, cls.__name__))
            first = load()
            for name in self._fields if self._has_post_init else ():
                if len({_digest_of(getattr(each, name, None)) for each in (state, first)}) > 1:
                    self.warn_once(_CHANGED.format(name))
            for cls_name, name in sorted(self._differing(state, watched, first, load)):
                self.warn_once(_DIFFERS.format(name, cls_name))

    def _differing(
        self, state: Any, watched: Watched, first: Any, load: Callable[[], Any]
    ) -> set[tuple[str, str]]:
        """Return the attributes that differ from those of a load. Some values differ between any
        two loads, such as the time. Those count only if a handler has changed them.
        """
        before, (now, owners) = watched.values, self._values(state)
        watched.values, watched.owners = now, owners
        own, loaded = Counter(now.values()), Counter(self._values(first)[0].values())
        if own == loaded:
            return set()
        again = Counter(self._values(load())[0].values())
        varying = {each.place for each in (loaded - again) + (again - loaded)}
        changed = {each.place for key, each in now.items() if before.get(key, each) != each}
        ignored = varying - {place for place in changed if place[2][-1:] != (RANDOM,)}
        return {each.place[:2] for each in own - loaded if each.place not in ignored}

    def _objects_in(self, state: Any) -> Objects:
        return objects_in([getattr(state, name, None) for name in self._fields])

    def _digests(self, state: Any) -> Digests:
        """Return the digests of the public attributes at any depth."""
        places = [(state, name) for name in sorted(self._derived)]
        places += public_attributes(self._objects_in(state)) if self._has_nested_public else ()
        found = [(owner, name, getattr(owner, name, None)) for owner, name in places]
        distinct = {id(value): value for *_, value in found}  # many may refer to their parent
        digests = {key: _digest_of(value, wire_digest) for key, value in distinct.items()}
        return {(id(of), name): (of, digests[id(value)]) for of, name, value in found}

    def _values(self, state: Any) -> tuple[Values, object]:
        """Return the values in the attributes at any depth, and the owners of those."""
        objects = self._objects_in(state) if self._has_nested else {}
        found = [(state, n, getattr(state, n, None)) for n in self._derived | self._private]
        for alike, name in other_attributes(objects):
            places = ((each, name, getattr(each, name, None)) for each in alike)
            # Private data is stored with its object.
            found += (each for each in places if name[0] != "_" or not is_data(each[2]))
        owners = {id(state), *(id(owner) for owner, *_ in found)}
        contents: dict[int, list[tuple[Path, object]]] = {}
        values: Values = {}
        for owner, name, value in found:
            if id(value) not in contents:
                inner = () if is_data(value) else values_in(value, owners, self._package)
                contents[id(value)] = [(("digest",), _digest_of(value, wire_digest)), *inner]
            for path, content in contents[id(value)]:
                place = type(owner).__name__, name, path
                values[id(owner), place] = _Value(place, content)
        return values, found

    def warn_once(self, text: str) -> None:
        """Log a warning about the entity type, unless it was logged before."""
        if text not in self._warnings:
            self._warnings.add(text)
            logging.getLogger("holon_actors.durable").warning("entity %s: %s", self._name, text)

    def _not_a_field(self, owner: Any, name: str) -> CodecError:
        return CodecError(
            f"the state of entity {self._name} has an attribute {name!r}, which cannot be stored:"
            f" it is not a field of {type(owner).__name__}, with a type hint"
        )


def attributes_of(state: Any) -> dict[str, Any]:
    """Return the dict of an object, or an empty one."""
    return getattr(state, "__dict__", {})


def _own_attributes(state: Any) -> dict[str, Any]:
    return attributes_of(state) | (getattr(state, "__pydantic_private__", None) or {})


def _digest_of(value: Any, digest: Callable[[Any], bytes] = value_digest) -> bytes | None:
    with suppress(CodecError):
        return digest(value)
    return None


def _has_post_init(cls: type) -> bool:
    return hasattr(cls, "__post_init__") or bool(getattr(cls, "__pydantic_post_init__", None))


def _unhinted_containers(cls: type) -> set[str]:
    """Return the lists, dicts and sets of a class that lack a hint, and so are no fields."""
    if not dataclasses.is_dataclass(cls):
        return set()
    members = (each for base in cls.__mro__ for each in vars(base).items())
    found = {name for name, each in members if isinstance(each, list | dict | set)}
    found -= {*resolved_hints(cls), *cls.__dataclass_fields__}
    return {name for name in found if not name.startswith("__")}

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
from datetime import datetime
from functools import cache
from random import Random
from typing import Any
from uuid import UUID

from holon_transports.errors import CodecError

from holon_actors.durable.codec import value_digest, wire_digest
from holon_actors.durable.entities.shared_objects import objects_in, public_attributes
from holon_actors.typed_values.hints import resolved_hints

Digests = dict[tuple[int, str], tuple[Any, bytes | None]]  # (id, attribute): (object, digest)

_SIMPLE = (str, int, float, UUID, datetime)  # private values that are watched, under the id 0
_COMPARED_TURNS = 16  # for each class of messages; later ones at growing intervals
_DIFFERS = (
    "the attribute {!r} of {} is not stored, and a load would give it another value than the"
    " handlers see; make it a field, or a property, or keep a cache in an attribute of the entity"
)
_CHANGED = (
    "a load changes the field {!r}, so the handlers see another value than the stored"
    " one: make `__post_init__` or `model_post_init` leave what its fields contain as it is"
)


class Attributes:
    """The attributes that the states of one entity type have had besides their `fields`. `nested`
    are the classes that the hints of those name.
    """

    def __init__(self, name: str, cls: type, fields: Iterable[str], nested: Iterable[type]) -> None:
        self._name = name
        self._fields = (*fields, "__pydantic_extra__")
        self.known = {*self._fields}  # and the private ones, and those that a constructor derives
        self.has_nested = False  # public ones, in a dumped state
        self._derived = _unhinted_containers(cls)  # and the public ones that are known
        self._private: set[str] = set()
        self._assigned: set[str] = set()  # private ones that a handler has given another value
        self._of_classes = {  # all entities share these
            (each, own): _digest_of(getattr(each, own), wire_digest)
            for each in nested
            for own in _unhinted_containers(each)
        }
        self._has_post_init = any(map(_has_post_init, (cls, *nested)))
        self._turns: Counter[type] = Counter()  # by the class of the message
        self._warnings: set[str] = set()

    @property
    def are_watched(self) -> bool:
        """True if there is something to check after a turn."""
        has_attributes = self._derived or self.has_nested or self._of_classes or self._private
        return bool(has_attributes or self._has_post_init)

    def note(self, state: Any) -> None:
        """Note the attributes of a state that its constructor has made."""
        added = _own_attributes(state).keys() - self.known
        self.known |= added
        self._private |= {name for name in added if name.startswith("_")}
        self._derived |= added - self._private

    def check_added(self, state: Any) -> None:
        """Raise `CodecError` if a state has a public attribute that no constructor has made."""
        for name in sorted(attributes_of(state).keys() - self.known):
            if hasattr(getattr(type(state), name, None), "__get__"):  # a cached property
                continue
            if not name.startswith("_"):
                raise self._not_a_field(state, name)
            self.known.add(name)
            self._private.add(name)

    def digests(self, state: Any, others: Iterable[str] = ()) -> Digests:
        """Return the digests of the public attributes at any depth, and of `others` at the top."""
        places = [(state, name) for name in sorted({*self._derived, *others})]
        if self.has_nested:
            parts = [getattr(state, name, None) for name in self._fields]
            places += public_attributes(objects_in(parts))
        found = [(owner, name, getattr(owner, name, None)) for owner, name in places]
        distinct = {id(value): value for *_, value in found}  # many may refer to their parent
        digests = {key: _digest_of(value, wire_digest) for key, value in distinct.items()}
        private = {name: getattr(state, name, None) for name in self._private}
        simple = {(0, n): (state, _digest_of(v)) for n, v in private.items() if type(v) in _SIMPLE}
        return simple | {(id(of), name): (of, digests[id(value)]) for of, name, value in found}

    def check(self, state: Any, before: Digests, load: Callable[[], Any], handled: type) -> Digests:
        """Return the `digests` after a turn. Raises `CodecError` if it has changed an attribute to
        a value that `load` would not derive again.
        """
        after = self.digests(state)
        changed = [key for key in after if after[key][1] != before.get(key, (None, b""))[1]]
        self._assigned.update(name for at, name in changed if not at and (at, name) in before)
        if changed := [key for key in changed if key[0]]:
            derived = self._places_in(loaded := load())
            for key in changed:
                (owner, own), name = after[key], key[1]
                is_of_class = owner is state and name not in attributes_of(loaded)
                if (is_of_class and key in before) or (_digest_of(owner), name, own) not in derived:
                    raise self._not_a_field(owner, name)
        self._turns[handled] = count = self._turns[handled] + 1
        if count <= _COMPARED_TURNS or count.bit_count() == 1:  # a constructor may be slow
            self.compare(state, load)
        return after

    def compare(self, state: Any, load: Callable[[], Any]) -> None:
        """Log the attributes that `load` would give other values."""
        with suppress(Exception):  # of the user's classes; a warning must not fail the turn
            self._warn_of_differences(state, load)

    def _places_in(self, state: Any, others: Iterable[str] = ()) -> set[tuple[object, ...]]:
        """Return the attributes with their digests, in a form that an equal state has too."""
        found = self.digests(state, others).items()
        return {(_digest_of(owner), name, own) for (_, name), (owner, own) in found}

    def _warn_of_differences(self, state: Any, load: Callable[[], Any]) -> None:
        for (cls, name), digest in self._of_classes.items():
            if _digest_of(getattr(cls, name), wire_digest) != digest:
                self.warn_once(_DIFFERS.format(name, cls.__name__))
        first, second = load(), cache(load)
        for name in self._fields if self._has_post_init else ():
            if len({_digest_of(getattr(each, name, None)) for each in (state, first)}) > 1:
                self.warn_once(_CHANGED.format(name))
        for name in self._derived | self._private:
            own, made = (_numbers_of(getattr(each, name, None)) for each in (state, first))
            if own != made and made == _numbers_of(getattr(second(), name, None)):  # it has a seed
                self.warn_once(_DIFFERS.format(name, type(state).__name__))
        found, loaded = self.digests(state, self._private), self._places_in(first, self._private)
        differing = {
            name: type(owner).__name__
            for (_, name), (owner, own) in found.items()
            if (_digest_of(owner), name, own) not in loaded
        }
        # One that is derived from the time, for example, differs between any two loads.
        varying = loaded ^ self._places_in(second(), self._private) if differing else set()
        ignored = {name for _, name, _ in varying} - self._assigned
        for name in sorted(differing.keys() - ignored):
            self.warn_once(_DIFFERS.format(name, differing[name]))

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


def _numbers_of(value: Any) -> object:
    """Return what decides the next numbers of a random generator, or None for another value."""
    if type(value) is Random:
        return value.getstate()
    return str(value.bit_generator.state) if hasattr(type(value), "bit_generator") else None


def _unhinted_containers(cls: type) -> set[str]:
    """Return the public lists, dicts and sets of a class that lack a hint, and so are no fields."""
    if not dataclasses.is_dataclass(cls):
        return set()
    members = (each for base in cls.__mro__ for each in vars(base).items())
    found = {name for name, each in members if isinstance(each, list | dict | set)}
    found -= {*resolved_hints(cls), *cls.__dataclass_fields__}
    return {name for name in found if not name.startswith("_")}

"""Watches the attributes of a state, and of the objects in it, that are no fields.

A load derives them again. So a turn fails if it changes a public one to a value that a load would
not give. If a turn changes only the fields, and a load would derive another value from those, the
attribute is *outdated*: the handlers go on seeing its old value, which is therefore stored.
A private attribute is a cache, and its first change is only logged.
"""

from __future__ import annotations

import dataclasses
import logging
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from operator import itemgetter
from typing import Any, NamedTuple

from holon_transports.codec.stored import is_data
from holon_transports.errors import CodecError

from holon_actors.durable.codec import value_digest, wire_digest
from holon_actors.durable.entities.shared_objects import objects_in, public_attributes
from holon_actors.typed_values.hints import resolved_hints

Digests = dict[tuple[int, str], tuple[Any, bytes | None]]  # (id, attribute): (object, digest)

_OUTDATED = (
    "the attribute {!r} of {} no longer has the value that follows from the fields, and {}; update"
    " it in the handler, or make it a property"
)
_PRIVATE = (
    "the attribute {!r} of {} is private, so its change is not stored; make it a field, or keep a"
    " cache in an attribute of the entity"
)


class Loads(NamedTuple):
    """Load the state of an entity."""

    now: Callable[[], Any]  # as the fields alone give it after a turn
    earlier: Callable[[], Any]  # as it was stored before that turn


class Attributes:
    """The attributes that the states of one entity type have had besides their `fields`.
    `classes` are those that the state and its hints name.
    """

    def __init__(self, entity_type: str, fields: Iterable[str], classes: Iterable[type]) -> None:
        self._name = entity_type
        self._fields = (*fields, "__pydantic_extra__")
        self.known = {*self._fields}  # and those that a constructor has derived
        self.derived: set[str] = set()  # the public ones of those
        self.has_nested = False  # public ones, in a dumped state
        self._private: set[str] = set()  # of the state; those that no turn has changed yet
        # Derived from something else, such as the time, or not to be stored.
        self._ignored: set[tuple[type, str]] = set()
        self._warnings: set[str] = set()
        self._of_classes = {  # all entities share these
            (cls, name): _digest_of(getattr(cls, name), wire_digest)
            for cls in classes
            for name in _unhinted_containers(cls)
        }

    @property
    def are_watched(self) -> bool:
        """True if there is something to `check` after a turn."""
        return bool(self.derived or self.has_nested or self._of_classes or self._private)

    def note(self, state: Any) -> None:
        """Note the attributes of a state that its constructor has made."""
        added = _own_attributes(state).keys() - self.known
        self.known |= added
        self._private |= {name for name in added if name.startswith("_")}
        self.derived |= added - self._private

    def check_added(self, state: Any) -> None:
        """Raise `CodecError` if a state has a public attribute that no constructor has made."""
        for name in sorted(attributes_of(state).keys() - self.known):
            if hasattr(getattr(type(state), name, None), "__get__"):  # a cached property
                continue
            if not name.startswith("_"):
                raise self._not_a_field(type(state), name)
            self.known.add(name)
            self._private.add(name)

    def digests(self, state: Any) -> Digests:
        """Return the digests of the public attributes at any depth, and of the private ones of the
        state. Of those, which may be large, only a simple value or a length counts.
        """
        places = [(state, name) for name in sorted(self.derived)]
        if self.has_nested:
            parts = [getattr(state, name, None) for name in self._fields]
            places += public_attributes(objects_in(parts))
        found = [(owner, name, getattr(owner, name, None)) for owner, name in places]
        distinct = {id(value): value for *_, value in found}  # many may refer to their parent
        digests = {key: _digest_of(value, wire_digest) for key, value in distinct.items()}
        public = {(id(owner), name): (owner, digests[id(value)]) for owner, name, value in found}
        own = _own_attributes(state) if self._private else {}
        return public | {(id(state), n): (state, _summary_of(own.get(n))) for n in self._private}

    def check(
        self, state: Any, before: Digests, loads: Loads, *, has_new_fields: bool
    ) -> tuple[Digests, set[str] | None]:
        """Return the digests after a turn, and the names of the outdated attributes unless they are
        the same as before. Raises `CodecError` if the turn has made a change that would be lost.
        """
        self._check_classes()
        after = self.digests(state)
        changed = {key for key in after if after[key][1] != before.get(key, (None, b""))[1]}
        if not (changed or has_new_fields):
            return after, None
        watched = changed | {key for key in after if self._may_be_outdated(state, after, key)}
        if not watched:
            return after, set()
        again = self.digests(loaded := loads.now())
        derived = {_place_of(again, key, loaded) for key in again}
        lost = {key for key in watched if _place_of(after, key, state) not in derived}
        for key in sorted(changed, key=itemgetter(1)):
            if key[1] in self._private:
                self._private.remove(key[1])
                if key in lost:
                    self.warn_once(_PRIVATE.format(key[1], type(state).__name__))
            elif key in lost:
                raise self._not_a_field(type(after[key][0]), key[1])
        return after, self._outdated(state, {key: after[key] for key in lost - changed}, loads)

    def _may_be_outdated(self, state: Any, digests: Digests, key: tuple[int, str]) -> bool:
        (owner, own), name = digests[key], key[1]
        if own is None or name.startswith("_") or (type(owner), name) in self._ignored:
            return False
        return owner is state or not is_data(getattr(owner, name, None))  # or its owner stores it

    def _outdated(self, state: Any, lost: Digests, loads: Loads) -> set[str]:
        """Return those attributes that a turn has not changed, and that have to be stored."""
        found, earlier = set(), loads.earlier() if lost else None
        for (_, name), (owner, own) in lost.items():
            was_loaded = _digest_of(getattr(earlier, name, None), wire_digest) == own
            if is_stored := owner is state and was_loaded and is_data(getattr(state, name)):
                found.add(name)
            else:
                self._ignored.add((type(owner), name))
            if was_loaded or owner is not state:
                effect = "is stored as it is" if is_stored else "a load will change it"
                self.warn_once(_OUTDATED.format(name, type(owner).__name__, effect))
        return found

    def _check_classes(self) -> None:
        for (cls, name), before in self._of_classes.items():
            self._of_classes[cls, name] = now = _digest_of(getattr(cls, name), wire_digest)
            if now != before:
                raise self._not_a_field(cls, name)

    def warn_once(self, text: str) -> None:
        """Log a warning about the entity type, unless it was logged before."""
        if text not in self._warnings:
            self._warnings.add(text)
            logging.getLogger("holon_actors.durable").warning("entity %s: %s", self._name, text)

    def _not_a_field(self, owner: type, name: str) -> CodecError:
        return CodecError(
            f"the state of entity {self._name} has an attribute {name!r}, which cannot be"
            f" stored: it is not a field of {owner.__name__}, with a type hint"
        )


def _place_of(digests: Digests, key: tuple[int, str], state: Any) -> tuple[object, ...]:
    """Return an attribute with its digest, in a form that an equal state has too."""
    owner, own = digests[key]
    return owner is state or _digest_of(owner), key[1], own


def attributes_of(state: Any) -> dict[str, Any]:
    """Return the dict of an object, or an empty one."""
    return getattr(state, "__dict__", {})


def _own_attributes(state: Any) -> dict[str, Any]:
    return attributes_of(state) | (getattr(state, "__pydantic_private__", None) or {})


def _summary_of(value: Any) -> bytes | None:
    if isinstance(value, list | dict | set | deque):
        return _digest_of(len(value))
    return _digest_of(value) if is_data(value, 1) else None


def _digest_of(value: Any, digest: Callable[[Any], bytes] = value_digest) -> bytes | None:
    with suppress(CodecError):
        return digest(value)
    return None


def _unhinted_containers(cls: type) -> set[str]:
    """Return the public lists, dicts and sets of a class that lack a hint, and so are no fields."""
    if not dataclasses.is_dataclass(cls):
        return set()
    members = (each for base in cls.__mro__ for each in vars(base).items())
    found = {name for name, each in members if isinstance(each, list | dict | set)}
    found -= {*resolved_hints(cls), *cls.__dataclass_fields__}
    return {name for name in found if not name.startswith("_")}

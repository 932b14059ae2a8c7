"""`StoredDict`: a mapping in the state of a stored actor, with a row for each entry.

Its values are immutable, so it only notes which keys are assigned or removed. `state_dicts`
turns those notes into rows. A dict that belongs to no state takes no notes.
"""

from collections import abc
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from threading import RLock
from typing import Any, Self, TypeVar, get_args

from holon_transports.codec.adapters import adapter

from holon_actors.persistence.errors import StateUnreadable
from holon_actors.stored.states.immutables import list_parts

K = TypeVar("K")
V = TypeVar("V")

_UNREAD: Any = object()  # The value of an entry whose row has not been decoded.
_SHOWN_MAX = 100


@dataclass(slots=True)
class Signal:
    """Tells the state that owns some dicts that one of them has new notes."""

    is_set: bool = False


@dataclass(slots=True)
class Notes[K, V]:
    """What has happened to a dict since its last encoding: first a `clear`, and then removals."""

    signal: Signal
    is_cleared: bool = False
    removed: dict[K, None] = field(default_factory=dict)
    assigned: dict[K, V] = field(default_factory=dict)


class StoredDict(abc.MutableMapping[K, V]):
    """A mapping for a field of a stored actor's state, which is stored entry by entry.

    A message costs only the entries that it uses, and all of them together may exceed the limit of
    a state. The dict keeps its order, and is stored or undone with the rest of the state.

    Keys and values are deeply immutable, such as frozen dataclasses and tuples, so a change is an
    assignment. Any other value raises `TypeError`. See [Large states](../large-states.md).

    Example:
        from holon_actors import StoredDict

        owners = StoredDict({"A1": "ada"})
        owners["A2"] = "bob"
        assert list(reversed(owners)) == ["A2", "A1"]
    """

    __slots__ = ("_decode", "_has_old_rows", "_lock", "_notes", "_rows", "_values")

    _decode: Callable[[K, bytes], V]  # Only a dict with unread entries has this.

    def __init__(self, entries: Mapping[K, V] | Iterable[tuple[K, V]] = (), /) -> None:
        self._values: dict[K, V] = {}
        self._rows: Mapping[K, bytes] = {}  # Each unread entry has one.
        self._has_old_rows = False
        self._notes: Notes[K, V] | None = None
        self._lock = RLock()  # A handler may change the dict in a thread while it is encoded.
        self.update(entries)

    def __getitem__(self, key: K) -> V:
        value = self._values[key]
        if value is not _UNREAD:
            return value
        with self._lock:
            if self._values[key] is _UNREAD:
                self._values[key] = self._decode(key, self._rows[key])
            return self._values[key]

    def __setitem__(self, key: K, value: V) -> None:
        list_parts((key, value))
        with self._lock:
            self._values[key] = value
            if (notes := self._notes) is not None:
                notes.assigned[key] = value
                notes.signal.is_set = True

    def __delitem__(self, key: K) -> None:
        with self._lock:
            del self._values[key]
            if (notes := self._notes) is not None:
                notes.assigned.pop(key, None)
                notes.removed[key] = None
                notes.signal.is_set = True

    def clear(self) -> None:
        """Remove all entries. The store deletes many rows in the background."""
        with self._lock:
            self._values.clear()
            self._rows = {}
            if (notes := self._notes) is not None:
                notes.assigned.clear()
                notes.removed.clear()
                notes.is_cleared = notes.signal.is_set = True

    def __contains__(self, key: object) -> bool:
        return key in self._values

    def __iter__(self) -> Iterator[K]:
        return iter(self._values)

    def __reversed__(self) -> Iterator[K]:
        return reversed(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __ior__(self, entries: Mapping[K, V] | Iterable[tuple[K, V]]) -> Self:
        self.update(entries)
        return self

    def keys(self) -> abc.KeysView[K]:
        """Return a view of the keys, which decodes no value."""
        return self._values.keys()

    def values(self) -> abc.ValuesView[V]:
        """Return a view of the values, which decodes only those that it reaches."""
        return _Values(self)

    def items(self) -> abc.ItemsView[K, V]:
        """Return a view of the entries, which decodes only those that it reaches."""
        return _Items(self)

    def popitem(self) -> tuple[K, V]:
        """Remove and return the last entry, as a dict does."""
        with self._lock:
            for key in reversed(self):
                return key, self.pop(key)
        raise KeyError("popitem(): the StoredDict is empty")

    def copy(self) -> StoredDict[K, V]:
        """Return a copy that belongs to no state."""
        with self._lock:
            if self._has_old_rows:  # Decoded twice, an entry could get two generated defaults.
                for key in self._values:
                    with suppress(StateUnreadable):
                        self[key]
            copied = _build(self._values.copy())
            if self._rows:
                copied._rows = dict(self._rows)
                copied._decode = self._decode
        return copied

    __copy__ = _holon_copy = copy  # `snapshot` calls the latter.

    def __reduce__(self) -> tuple[Any, ...]:
        return _build, (dict(self),)

    def __repr__(self) -> str:
        if len(self) <= _SHOWN_MAX:
            with suppress(StateUnreadable):
                return f"StoredDict({dict(self)!r})"
        return f"<StoredDict of {len(self):,} entries>"

    @classmethod
    def __get_pydantic_core_schema__(cls, hint: Any, handler: Any) -> Any:
        from pydantic_core import core_schema  # noqa: PLC0415

        def validate(value: Any, validate_dict: Callable[[Any], Any]) -> Any:
            return value if type(value) is cls else _build(validate_dict(value))

        plain = handler.generate_schema(as_dict_hint(hint))
        as_dict = core_schema.plain_serializer_function_ser_schema(dict, return_schema=plain)
        return core_schema.no_info_wrap_validator_function(validate, plain, serialization=as_dict)


class _Values(abc.ValuesView[Any]):
    def __init__(self, entries: StoredDict[Any, Any]) -> None:
        super().__init__(entries)
        self._entries = entries

    def __reversed__(self) -> Iterator[Any]:
        return map(self._entries.__getitem__, reversed(self._entries))


class _Items(abc.ItemsView[Any, Any]):
    def __init__(self, entries: StoredDict[Any, Any]) -> None:
        super().__init__(entries)
        self._entries = entries

    def __reversed__(self) -> Iterator[Any]:
        return ((key, self._entries[key]) for key in reversed(self._entries))


def as_dict_hint(hint: Any) -> Any:
    """Return the hint of a dict with the keys and values of a `StoredDict`."""
    return dict.__class_getitem__(get_args(hint) or (Any, Any))


def open_rows[K, V](
    rows: Mapping[K, bytes], decode: Callable[[K, bytes], V], *, has_old_rows: bool = False
) -> StoredDict[K, V]:
    """Return a dict that decodes each row on its first use. An *old* row is of another hint."""
    entries = _build(dict.fromkeys(rows, _UNREAD))
    entries._rows = rows
    entries._decode = decode
    entries._has_old_rows = has_old_rows
    return entries


def get_notes[K, V](entries: StoredDict[K, V]) -> Notes[K, V] | None:
    """Return the notes of a dict, or None if it has never been in a state."""
    return entries._notes


def start_notes[K, V](entries: StoredDict[K, V], notes: Notes[K, V]) -> RLock:
    """Have a dict note its changes. Return the lock that guards both."""
    entries._notes = notes
    return entries._lock


def _build(entries: dict[Any, Any]) -> StoredDict[Any, Any]:
    """Wrap a dict without a check, as a caller by name gets dicts in place of objects. A state
    checks the dicts that it takes.
    """
    built: StoredDict[Any, Any] = StoredDict()
    built._values = entries
    return built


# In a reply, a message or an event it is one value, like a dict.
ADAPTERS = (adapter(StoredDict, "holon.stored.StoredDict", lambda value: [dict(value)], _build),)

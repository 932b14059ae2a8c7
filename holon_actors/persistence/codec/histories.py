"""Keeps the packed items of lists that grow from call to call, such as the messages of a chat.

A *digest* is the hash of a step's input, and covers all items of a list. Each item is first
*reduced* to plain values and packed into bytes (see `contents`), which takes far longer than
hashing those bytes. Those bytes are used again only if every object within the items is still the
same one, in the same place. An item that could change unnoticed, such as one with an array, is
reduced each time.

Such a list is a *history*. Its items are kept in *blocks* of neighbours, each with their bytes and
a *snapshot* of the objects within them. The bytes have to be hashed each time, since they start
with the length of the list.
"""

import datetime as dt
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from itertools import chain, compress, count
from operator import attrgetter, is_
from pathlib import PurePath
from typing import Any, NamedTuple
from uuid import UUID

from holon_actors.util.values.date_classes import unfreeze
from holon_actors.util.values.deprecated_fields import getter_of

ITEMS_MIN = 16  # A shorter list is reduced in each call.
# A list is recognized by the item at this index. The first ones, such as a system prompt, may be
# new objects in each call.
_SAMPLE_AT = 8
_LISTS_MAX = 64  # A job keeps the histories of this many lists.
_DEPTH_MAX = 32  # An item that is nested more deeply gets no snapshot.

_IMMUTABLE = frozenset(
    {type(None), bool, int, float, str, bytes, Decimal, UUID}
    | {unfreeze(dt.date), dt.time, unfreeze(dt.datetime), dt.timedelta}
)
_COLLECTIONS = frozenset({list, tuple, set, frozenset, dict})

Piece = tuple[bytes | bytearray, int]  # a buffer, and how many of its first bytes count
Read = Callable[[Iterable[Any]], Iterable[Any]]  # returns the parts of several objects


class ItemReader(NamedTuple):
    """How a digest reads the items of a list."""

    packed: Callable[[list[Any]], bytes]  # the packed contents of items, without a header
    # Returns the attributes of a struct that count for its digest, or None for any other value.
    attributes: Callable[[Any], tuple[str, ...] | None]


class Histories:
    """The long lists in the latest inputs of one job. Not thread-safe."""

    __slots__ = ("_lists",)

    def __init__(self) -> None:
        self._lists: dict[tuple[int, int], _History] = {}  # the latest one is last

    def pieces_of(self, items: list[Any], depth: int, reader: ItemReader) -> list[Piece] | None:
        """Return the packed items of a list, or None if it has never grown."""
        sample = items[_SAMPLE_AT]
        key = id(sample), depth
        history = self._lists.pop(key, None) or _History(sample, len(items))
        self._lists[key] = history
        if len(self._lists) > _LISTS_MAX:
            del self._lists[next(iter(self._lists))]
        return history.pieces_of(items, reader)


class _History:
    """One list: blocks of its first items, and the items that followed them in the last call."""

    def __init__(self, sample: Any, size: int) -> None:
        self._sample = sample  # It is kept alive, so that no other object gets its id.
        self._first_size = size
        self._blocks: list[_Block] = []
        self._tail: list[Any] = []

    def pieces_of(self, items: list[Any], reader: ItemReader) -> list[Piece] | None:
        if len(items) <= self._first_size:
            return None
        # If reading an item raises an error, none of the earlier blocks is used again.
        earlier_blocks = self._blocks
        self._blocks = []
        blocks: list[_Block] = []
        start = 0
        for block in earlier_blocks:
            in_its_place = items[start : start + block.size]
            blocks += _renewed(block, in_its_place, reader)
            start += len(in_its_place)

        # An item joins a block only in its second call, as the last ones may be new in each call.
        is_repeated = map(is_, items[start:], self._tail)
        # This is the position, counted from 1, of the last item that was there in the last call.
        repeated_count = max(compress(count(1), is_repeated), default=0)
        _extend(blocks, items[start : start + repeated_count], reader)
        self._blocks = blocks
        self._tail = items[start + repeated_count :]

        pieces: list[Piece] = []
        start = 0
        for block in blocks:
            if block.snapshot is None:
                pieces.append(_piece_of(reader.packed(items[start : start + block.size])))
            else:
                pieces.append(_piece_of(block.packed))
            start += block.size
        return [*pieces, _piece_of(reader.packed(self._tail))]


def _piece_of(data: bytes | bytearray) -> Piece:
    return data, len(data)


class _Block:
    """Adjacent items. Without a snapshot, they are reduced each time."""

    def __init__(self, snapshot: _Snapshot | None, size: int = 0) -> None:
        self.snapshot = snapshot
        self.size = size
        self.packed = bytearray()  # Invariant: it only grows, so a `Piece` of it stays valid.


def _renewed(block: _Block, items: list[Any], reader: ItemReader) -> list[_Block]:
    """Return the blocks for the items that are now in the place of a block. One that has changed is
    halved, so that an item which keeps changing is soon apart from the others.
    """
    if block.snapshot is not None and block.snapshot.matches(items):
        return [block]
    if not items:
        return []
    if block.snapshot is None or len(items) == 1:
        return [_Block(None, len(items))]
    middle = len(items) // 2
    first: list[_Block] = []
    second: list[_Block] = []
    _extend(first, items[:middle], reader)
    _extend(second, items[middle:], reader)
    return first + second


def _extend(blocks: list[_Block], items: list[Any], reader: ItemReader) -> None:
    """Add items to the last block. Those with a snapshot and those without never share one."""
    for item in items:
        last_snapshot = blocks[-1].snapshot if blocks else None
        candidate = last_snapshot or _Snapshot()
        snapshot = candidate if candidate.add(item, reader) else None
        if not blocks or snapshot is not last_snapshot:
            blocks.append(_Block(snapshot))
        if snapshot is not None:
            blocks[-1].packed += reader.packed([item])
            snapshot.items.append(item)
        blocks[-1].size += 1


class _Snapshot:
    """All objects within some items, in a form that is compared without a loop in Python.

    They are compared by identity, since equal values such as 1 and True differ in their content.
    """

    def __init__(self) -> None:
        self.items: list[Any] = []
        self._collections: list[Any] = []  # All lists, tuples, sets and dicts within the items.
        self._sizes: list[int] = []  # The length of each of these collections.
        self._parts: dict[Read, tuple[list[Any], list[Any]]] = {}  # objects, and their parts

    def matches(self, items: list[Any]) -> bool:
        """Return whether these are the same items, and nothing within them has changed."""
        if len(items) != len(self.items) or not all(map(is_, items, self.items)):
            return False
        if [*map(len, self._collections)] != self._sizes:
            return False
        try:
            return all(
                all(map(is_, read(objects), parts))
                for read, (objects, parts) in self._parts.items()
            )
        except AttributeError:  # a field was deleted
            return False

    def add(self, value: Any, reader: ItemReader, depth_left: int = _DEPTH_MAX) -> bool:
        """Note the objects within a value. Returns False if it could change unnoticed."""
        cls = type(value)
        if cls in _COLLECTIONS:
            self._collections.append(value)
            self._sizes.append(len(value))
            parts = self._note(chain.from_iterable, value)
            if cls is dict:
                parts += self._note(_values, value)
        else:
            names = reader.attributes(value)
            if names is None:
                return cls in _IMMUTABLE or issubclass(cls, Enum | PurePath)
            self._note(_classes, value)
            get_field = getter_of(value.__class__)
            parts = self._note(_attributes(names, get_field), value) if names else []
        if depth_left <= 0:
            return False
        mutable_parts = (part for part in parts if type(part) not in _IMMUTABLE)
        return all(self.add(part, reader, depth_left - 1) for part in mutable_parts)

    def _note(self, read: Read, value: Any) -> list[Any]:
        """Remember the parts that `read` finds in a value, and return them."""
        new_parts = [*read([value])]
        objects, parts = self._parts.setdefault(read, ([], []))
        objects.append(value)
        parts += new_parts
        return new_parts


def _values(dicts: Iterable[Any]) -> Iterator[Any]:
    return chain.from_iterable(map(dict.values, dicts))


def _classes(objects: Iterable[Any]) -> Iterator[type]:
    return map(type, objects)


@lru_cache(1024)
def _attributes(names: tuple[str, ...], get_field: Callable[..., Any]) -> Read:
    if get_field is not getattr:
        return lambda objects: (get_field(owner, name) for owner in objects for name in names)
    get = attrgetter(*names)
    if len(names) == 1:
        return lambda objects: map(get, objects)
    return lambda objects: chain.from_iterable(map(get, objects))

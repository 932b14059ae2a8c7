"""Protects a reader that takes the next item of an iterator before it is done with the last one, as
a concurrent `map` does.

`itertools.groupby` empties a group when the next one is taken, so each group is read into memory
first. A generator that refills one object and yields it again gets an error.

To *refill* an object is to overwrite its contents with those of the next item.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import groupby
from typing import Any

from holon_actors.flows.errors import FlowInputError
from holon_actors.flows.inputs import CallArguments
from holon_actors.flows.read_once.containers import entries_of
from holon_actors.flows.read_once.hints import SCALARS

_, _a_group = next(groupby("a"))
_GROUP: Any = type(_a_group)
_REFILLED = "its input changes an item that is still needed; yield a new object for each item"


def with_whole_group(item: Any) -> Any:
    """Return an item whose group of `itertools.groupby`, if it has one, was read into memory."""
    if type(item) is CallArguments:
        return CallArguments(with_whole_group(item.args), item.kwargs)
    if type(item) is tuple and _GROUP in map(type, item):
        return tuple(map(with_whole_group, item))
    return iter(list(item)) if type(item) is _GROUP else item


def checked_for_refills(items: Iterable[Any], label: str) -> Iterator[Any]:
    """Yield the items. Raises `FlowInputError` if the same mutable object comes twice in a row, and
    has changed in between. The caller must ensure that only the iterator changes the items.
    """
    previous: Any = None
    content = None
    for index, item in enumerate(items):
        is_repeated = item is previous
        if is_repeated and content is not None and content != _content_of(item):
            raise FlowInputError(label, None, _REFILLED)
        # An iterator that refills an object usually does so from its first item on.
        is_watched = is_repeated or index == 0
        is_mutable = type(item).__hash__ is None
        content = _content_of(item) if is_watched and is_mutable else None
        previous = item
        yield item


def _content_of(item: Any) -> object:
    """Return a snapshot of a mutable item, to compare with a later one."""
    with suppress(TypeError, ValueError, BufferError):  # Only arrays and the like have a buffer.
        return bytes(memoryview(item))
    return {key: _comparable(part) for key, part in entries_of(item).items()}


def _comparable(part: Any) -> object:
    # Tuples compare from the left, so different ids decide before any `__eq__` of the user's is
    # called. The part is included so that it stays alive, and no other object gets its id.
    return part if type(part) in SCALARS else (id(part), part)

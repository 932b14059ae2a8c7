"""The cache of `memoize`, its keys, and the rules for which results may be shared.

The cache drops the least recently used entry when it is full, and an entry that is too old when it
is looked up.
"""

from collections import OrderedDict
from collections.abc import Iterator, Mapping
from typing import Any, Final

from holon_actors.flows.inputs import CallArguments
from holon_actors.flows.read_once.readers import has_iterator
from holon_actors.flows.results import Ok
from holon_actors.typed_values.responses import Response


class Missing:
    """The result of a look-up that finds nothing, distinct from every cached value."""


MISSING: Final = Missing()


class Cache:
    """Values by key, with the time when each was stored. Not thread-safe."""

    __slots__ = ("_entries", "_size_max", "_ttl_s")

    def __init__(self, size_max: int | None, ttl_s: float | None) -> None:
        self._entries: OrderedDict[object, tuple[Any, float]] = OrderedDict()
        self._size_max = size_max
        self._ttl_s = ttl_s

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: object, now: float) -> Any:
        """Return the value stored under `key`, or MISSING."""
        entry = self._entries.get(key)
        if entry is None:
            return MISSING
        value, stored = entry
        if self._ttl_s is not None and now - stored >= self._ttl_s:
            del self._entries[key]
            return MISSING
        self._entries.move_to_end(key)
        return value

    def put(self, key: object, value: Any, now: float) -> None:
        """Store `value`, and drop the least recently used entry if the cache is full."""
        self._entries[key] = (value, now)
        self._entries.move_to_end(key)
        # Invariant: len(entries) <= size_max.
        if self._size_max is not None and len(self._entries) > self._size_max:
            self._entries.popitem(last=False)


def is_for_one_caller(result: Any) -> bool:
    """Return whether a result cannot be shared: it is a `Response` with cookies, or an iterator."""
    return is_read_once(result) or any(map(_sets_cookies, _parts_of(result)))


def is_read_once(result: Any) -> bool:
    """Return whether a result has an iterator, which its first reader would use up. A file does
    not count, as it may be cached to be kept open.
    """
    parts = (part.value if type(part) is Response else part for part in _parts_of(result))
    return any(map(has_iterator, parts))


def _parts_of(result: Any) -> Iterator[Any]:
    """Yield a result, or the results of a `parallel` or `map`, each without its `Ok`."""
    if type(result) is dict:
        parts: Any = result.values()
    elif type(result) in (list, tuple):
        parts = result
    else:
        parts = (result,)
    for part in parts:
        if type(part) not in _SCALARS:
            yield part.value if type(part) is Ok else part


def _sets_cookies(value: Any) -> bool:
    return type(value) is Response and bool(value.cookies)


# The most common types of input, which are hashable as they are.
_SCALARS = frozenset({int, str, bool, float, bytes, type(None)})


def key_of(value: Any) -> object:
    """Return a hashable key for `value`. Equal inputs of equal types have equal keys.

    Raises:
        TypeError: `value` contains an object that is neither hashable nor a plain container.
    """
    kind = type(value)
    if kind in _SCALARS:
        return (kind, value)
    if kind is CallArguments:
        return (kind, key_of(value.args), key_of(value.kwargs))
    if isinstance(value, Mapping):
        return (kind, frozenset((key_of(k), key_of(v)) for k, v in value.items()))
    if isinstance(value, list | tuple):
        return (kind, tuple(key_of(item) for item in value))
    if isinstance(value, set | frozenset):
        return (kind, frozenset(key_of(item) for item in value))
    hash(value)
    return (kind, value)

"""Recognizes a value that validation has only copied, so that it is not digested a second time.

A *digest* is a hash of a value. Validation returns new lists and dicts, but with the same objects
in them unless it converts one. Equality would not do: 1 equals 1.0 and True, and their digests
differ.
"""

from __future__ import annotations

from itertools import chain, compress
from operator import is_not
from typing import Any

_COPIED = frozenset({list, tuple, dict})
_DEPTH_MAX = 8  # This limit also ends the comparison of a value that contains itself.


def is_copy(value: Any, original: Any) -> bool:
    """Return whether two values are one object, or lists, tuples and dicts of the same objects.

    It compares all parts of one depth at once, which takes no Python call for each part.
    """
    parts = [value]
    original_parts = [original]
    for _ in range(_DEPTH_MAX):
        differs = list(map(is_not, parts, original_parts))
        if not any(differs):
            return True
        parts = list(compress(parts, differs))
        original_parts = list(compress(original_parts, differs))
        classes = list(map(type, parts))
        if not _COPIED.issuperset(classes) or classes != list(map(type, original_parts)):
            return False
        if list(map(len, parts)) != list(map(len, original_parts)):
            return False
        parts = _contents_of(parts)
        original_parts = _contents_of(original_parts)
    return False


def _contents_of(containers: list[Any]) -> list[Any]:
    """Return the items and keys of some containers, followed by the values of the dicts."""
    dicts = [container for container in containers if type(container) is dict]
    return [*chain.from_iterable(containers), *chain.from_iterable(map(dict.values, dicts))]

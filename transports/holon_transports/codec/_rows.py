"""Recognizes *rows*: a list of dicts from strings to simple values, such as a query's result.

Msgpack packs and unpacks rows as they are. Checking them as a whole, with no Python code for each
dict, makes the codec several times faster for such data.

The values of rows are *simple*: None, bools, numbers and strings.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Any

from holon_transports.codec._checks import LEAVES

# The types that are packed as they are. Bytes are not, since large ones become separate buffers.
SIMPLE = LEAVES - {bytes}

# A list with fewer dicts than this is faster to handle one dict at a time.
BULK_MIN = 3

_ONLY_DICT = frozenset({dict})
_ONLY_STR = frozenset({str})


def are_rows(items: list[Any], cells_max: int) -> bool:
    """Return whether `items` are rows, with at most `cells_max` values in all."""
    return (
        _ONLY_DICT.issuperset(map(type, items))
        and sum(map(len, items)) <= cells_max
        and SIMPLE.issuperset(map(type, cells_of(items)))
        and _ONLY_STR.issuperset(map(type, keys_of(items)))
    )


def cells_of(rows: list[Any]) -> Iterator[Any]:
    """Return the values of all dicts."""
    return chain.from_iterable(map(dict.values, rows))


def keys_of(rows: list[Any]) -> Iterator[Any]:
    """Return the keys of all dicts, each as often as it occurs."""
    return chain.from_iterable(rows)

"""Decides how much a member reads ahead, within one budget of bytes for all partitions. No I/O.

A record counts from its poll until its result is written, except while it runs. The *room* is what
is left of the budget. A partition may hold as much as there is room, so a slow one takes half of
the budget, and leaves the rest to the others.

Many slow partitions would still take it all. So the partitions with a *backlog*, which are far from
their end, get only three quarters. The last quarter lets the others read their new records at once.
"""

from collections.abc import Hashable, Mapping
from typing import Any

_MIB = 2**20
_RECORD_OVERHEAD = 500  # about the bytes of the Python objects for a record
_HEADER_OVERHEAD = 150
# While there is room, each partition may hold this part of the budget. aiokafka keeps what it has
# fetched for a partition that is over its share, so there must be few of those.
_SHARE_MIN = 1 / 16
_BACKLOG_SHARE = 3 / 4
_POLL_MIN = 16 * 1024  # the bytes that a poll takes for a free slot, if there is no room
_CHUNK_MAX = 32  # records


def size_of(record: Any) -> int:
    """Return the memory that a record takes, roughly."""
    size = _RECORD_OVERHEAD + len(record.value or b"") + len(record.key or b"")
    for _, value in record.headers:
        size += _HEADER_OVERHEAD + len(value or b"")
    return size


def over_share(held: Mapping[Hashable, int], budget: int) -> set[Hashable]:
    """Return the partitions that may not read ahead, given the bytes that each one holds."""
    room = budget - sum(held.values())
    if room <= 0:
        return set(held)
    share = max(room, budget * _SHARE_MIN)
    return {name for name, size in held.items() if size >= share}


def over_backlog_share(held: Mapping[Hashable, int], budget: int) -> set[Hashable]:
    """Return the partitions that may not read ahead if they have a backlog."""
    return over_share(held, int(budget * _BACKLOG_SHARE))


def poll_bytes(held: Mapping[Hashable, int], budget: int) -> int:
    """Return the bytes after which a poll stops."""
    room = budget - sum(held.values())
    return max(room // 2, _POLL_MIN)


def chunk_records(bytes_left: int, record_size: int) -> int:
    """Return how many records to take from aiokafka at once, after some of `record_size` bytes.

    A record's size is known only once it is decompressed, so each is expected to be large.
    """
    return min(_CHUNK_MAX, 1 + bytes_left // max(record_size, _MIB))


def fetch_bytes(budget: int) -> int:
    """Return the default size of a broker's response, which waits in aiokafka for the polls."""
    return min(max(budget // 8, _MIB), 50 * _MIB)

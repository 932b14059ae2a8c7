"""Removes the empty rows that the deleted keys of stored actors have left.

Such a row keeps a late copy of the key's first write from reviving it. So only old ones are
removed. A host that still has the key loaded notices that at its next write, and repeats the write.

A key's own row is its *head*, and an *index row* lists each deleted key. A *delete mark* has the
time of a `delete`, which silences the updates of the key's earlier jobs.
"""

import asyncio
from collections.abc import Sequence

from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import EntityHead, Name, entity_layouts, keys
from holon_actors.persistence.rows.entity_layouts import DeletedKey, read_delete_mark
from holon_actors.storage.store import Row, Write

_AGE_MIN_S = 3_600.0


async def prune_deleted_keys(connection: StoreConnection, entity_type: str) -> int:
    """Remove the rows of the keys that were deleted over an hour ago, and return their number.

    Raises `StoreUnavailable`, and `ConfigError` if the store cannot be used.
    """
    deleted_keys = keys.under(entity_layouts.DELETED_KEYS + keys.text(entity_type))
    pruned_count = 0
    async for index_rows in connection.scan_by_size(deleted_keys, has_time_limit=True):
        deleted_before = connection.now() - _AGE_MIN_S
        old_rows = [
            row for row in index_rows if DeletedKey.of(row.value).deleted_at <= deleted_before
        ]
        async with connection.time_limit():
            pruned_count += await _prune(connection, entity_type, old_rows)
    return pruned_count


async def _prune(connection: StoreConnection, entity_type: str, index_rows: Sequence[Row]) -> int:
    names = [Name(entity_type, DeletedKey.of(row.value).key) for row in index_rows]
    heads = await connection.get([name.head for name in names])
    reporting_names = await _find_keys_with_later_jobs(connection, names, heads)
    removals = []
    corrections = []
    for name, index_row, head in zip(names, index_rows, heads, strict=True):
        row_version = connection.new_row_version()
        # A write gives all its rows one version. Another version shows that the key was used again.
        if head is not None and _is_unused(head) and head.stamp == index_row.stamp:
            if name in reporting_names:
                continue
            removals.append(Write(head.key, head.stamp, row_version, None, (), [index_row.key]))
        elif head is None or not _is_unused(head):
            # An entity of an earlier release has taken the key over, and does not know the index.
            corrections.append(Write(index_row.key, index_row.stamp, row_version, None))
    applied = await asyncio.gather(*map(connection.write, [*removals, *corrections]))
    return sum(applied[: len(removals)])


async def _find_keys_with_later_jobs(
    connection: StoreConnection, names: Sequence[Name], heads: Sequence[Row | None]
) -> set[Name]:
    """Return the keys with jobs that no delete mark covers. Their next `delete` needs their row,
    which has the time of their last submit.
    """
    sent_times = {}
    for name, head in zip(names, heads, strict=True):
        sent_at = 0.0 if head is None else EntityHead.of(head.value).sent_at
        if sent_at:
            sent_times[name] = sent_at
    if not sent_times:
        return set()
    mark_ranges = [keys.only(name.delete_mark) for name in sent_times]
    job_lists = [keys.under(keys.lists_of_tag(name.job_tag), 1) for name in sent_times]
    snapshot = await connection.read(mark_ranges, job_lists)
    uncovered = set()
    for name, marks, has_jobs in zip(sent_times, snapshot.rows, snapshot.counts, strict=True):
        if not has_jobs:
            continue
        if not marks or read_delete_mark(marks[0].value) < sent_times[name]:
            uncovered.add(name)
    return uncovered


def _is_unused(row: Row) -> bool:
    head = EntityHead.of(row.value)
    return head.owner is None and head.is_empty

"""The background work of a host: all that no key does by itself.

It creates the jobs that a crashed host has left in the outbox, and deletes expired ids and the rows
of long histories and tables that were removed. Each write is guarded by the row that it ends, so
several hosts may do this at once.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING

from holon_actors.persistence.rows import EntityHead, Name, entity_layouts, keys, unpack
from holon_actors.storage.store import Row, Write
from holon_actors.stored.history.event_rows import delete_expired

if TYPE_CHECKING:
    from holon_actors.stored.hosting.key_states import StoredStates

_INTERVAL_S = 5.0
_LEFT_JOB_S = 1.0  # The host that has submitted a job creates it within this time.
_JOBS_PAGE = 256


class Cleanup:
    """The background work of one name. The host that polls for the name does it regularly."""

    def __init__(self, states: StoredStates) -> None:
        self._states = states
        self._due_at = -math.inf
        self._is_running = False

    def start_if_due(self) -> None:
        """Look for work, unless that has been done recently."""
        if self._states.store_id and self._states.clock() >= self._due_at:
            self.start()

    def start(self) -> None:
        """Look for work, unless that is going on."""
        if not self._is_running:
            self._is_running = True
            self._states.start_task(self._run())

    async def _run(self) -> None:
        states = self._states
        connection = states.background
        try:
            now = connection.now()
            left_jobs = keys.until(entity_layouts.OUTBOX, now - _LEFT_JOB_S, 1)
            garbage = [
                keys.until(entity_layouts.ID_EXPIRIES, now, 1),
                keys.until(entity_layouts.MARKS, now, 1),
                keys.under(entity_layouts.DELETED_HISTORIES, 1),
                keys.under(entity_layouts.DROPPED_TABLES, 1),
            ]
            unused_heads = keys.under(entity_layouts.EMPTY_HEADS, _JOBS_PAGE)
            snapshot = await connection.read([left_jobs, unused_heads, *garbage])
            has_left_jobs, unused_rows, *garbage_rows = snapshot.rows
            await asyncio.gather(*map(self._delete_unused_head, unused_rows))
            if has_left_jobs:
                async for rows in connection.scan(left_jobs, _JOBS_PAGE):
                    await states.outbox.start_jobs(rows)
            has_garbage = any(garbage_rows)
            while has_garbage:
                has_garbage = await delete_expired(connection, states.retention_s)
        finally:
            self._is_running = False
            self._due_at = states.clock() + _INTERVAL_S

    async def _delete_unused_head(self, index_row: Row) -> None:
        """Delete the head of an entity that a crashed host of 0.15.0 or older had only read."""
        connection = self._states.background
        (row,) = await connection.get([Name(*unpack(index_row.value)).head])
        write = Write(index_row.key, index_row.stamp, connection.new_row_version(), None)
        if row is not None and (head := EntityHead.of(row.value)).owner and head.is_empty:
            write = write._replace(key=row.key, expected=row.stamp, deletes=[index_row.key])
        await connection.write(write)

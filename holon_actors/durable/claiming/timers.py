"""Wakes the jobs whose timers are due, or whose inboxes have new rows."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from holon_actors.durable.claiming.job_spans import JobSpans
from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.owned_jobs import OwnedJobs
from holon_actors.durable.client import Unreadable, read_records, records_to_stop
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import INBOX_MARKERS, Head, decisions, keys, unpack
from holon_actors.jobs import FINISHED
from holon_actors.storage.store import Range, Row, Write

__all__ = ["Timers"]

_PAGE = 256  # rows in one poll


class Timers:
    """Handles the timer rows and inbox markers that a poll finds."""

    def __init__(
        self,
        connection: StoreConnection,
        leases: Leases,
        owned: OwnedJobs,
        unreadable: Unreadable,
        retention_s: float,
        spans: JobSpans,
    ) -> None:
        self._connection = connection
        self._leases = leases
        self._owned = owned
        self._unreadable = unreadable
        self._retention_s = retention_s
        self._spans = spans
        self._start = keys.TIMERS  # behind the rows that are for other engines

    def due_range(self) -> Range:
        """Return the range that the next poll reads."""
        due = keys.until(keys.TIMERS, self._connection.in_seconds(0), _PAGE)
        return due._replace(start=self._start)

    async def wake_jobs(self, rows: Sequence[Row]) -> bool:
        """Handle the rows of `due_range`. Returns whether to poll again at once."""
        is_full = len(rows) == _PAGE
        self._start = rows[-1].key + b"\x00" if is_full else keys.TIMERS
        if not rows:
            return False
        by_job = self._notify_owned_jobs(rows)
        wanted = [
            key
            for job in by_job
            for key in (keys.head(job[0]), keys.messages(*job), keys.termination(*job))
        ]
        found = await self._connection.get(wanted, retry_config_errors=True)
        writes = []
        due_spans: dict[int, Head] = {}  # by the row version of the write that takes each
        for at, (job, timers) in enumerate(by_job.items()):
            writes += await self._writes_for(job, timers, due_spans, *found[3 * at : 3 * at + 3])
        applied = [self._connection.write(write, retry_config_errors=True) for write in writes]
        results = await asyncio.gather(*applied)
        for write, is_applied in zip(writes, results, strict=True):
            if is_applied and write.stamp in due_spans:
                self._spans.record(due_spans[write.stamp])
        return any(results) or is_full

    def _notify_owned_jobs(self, rows: Sequence[Row]) -> dict[tuple[str, bytes], list[Row]]:
        """Pass markers to the jobs in memory. Returns the rows of other jobs, by id and nonce."""
        others: dict[tuple[str, bytes], list[Row]] = {}
        for row in rows:
            job_id, nonce = unpack(row.value)
            job = self._owned.get(job_id)
            if job is None or job.head.nonce != nonce:
                others.setdefault((job_id, nonce), []).append(row)
            elif row.key.startswith(INBOX_MARKERS):
                job.note_inbox_marker(row.key)
        return others

    async def _writes_for(
        self,
        wanted: tuple[str, bytes],
        timers: list[Row],
        due_spans: dict[int, Head],
        head_row: Row | None,
        cancellation: Row | None,
        termination: Row | None,
    ) -> list[Write]:
        connection = self._connection
        job = self._unreadable.job_of(head_row)
        if job is None and head_row is not None:
            return []
        markers = [each for each in timers if each.key.startswith(INBOX_MARKERS)]
        if job is None or job.head.nonce != wanted[1]:
            inbox = keys.under(keys.inbox(*wanted))[:2]
            return [
                Write(row.key, row.stamp, connection.new_row_version(), None, clears=[inbox])
                for row in markers
            ]
        head = job.head
        if head.owner is not None or self._is_other_engine(head.last_owner):
            return []
        if head.status not in FINISHED and termination is not None:
            stopped = await read_records(connection, head.id, retry_config_errors=True)
            job.terminate(stopped, connection.now(), self._retention_s)
        elif head.status not in FINISHED:
            is_cancelled = cancellation is not None
            records = None
            if is_cancelled:
                records = await records_to_stop(
                    connection, head, self._leases.peers, retry_config_errors=True
                )
            decisions.wake(
                job,
                connection.now(),
                self._retention_s,
                cancel=is_cancelled,
                has_message=bool(markers),
                records=records,
            )
        has_ended = head.status in FINISHED and not head.is_being_deleted
        has_span = has_ended and self._spans.tracer() is not None and job.take_due_span()
        if not job.needs_write:  # its next owner reads the inbox
            return [
                Write(each.key, each.stamp, connection.new_row_version(), None) for each in markers
            ]
        for each in markers:
            job.put(each.key, None)
        write = job.write(connection.new_row_version())
        if has_span:
            due_spans[write.stamp] = head
        return [write]

    def _is_other_engine(self, engine_id: str | None) -> bool:
        return engine_id != self._leases.engine_id and engine_id in self._leases.holders

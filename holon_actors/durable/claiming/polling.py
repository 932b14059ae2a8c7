"""Looks for work in the store: dead engines, signals, and queued jobs. When idle, it is one
read.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING

from holon_actors.durable.client.records import records_to_stop
from holon_actors.durable.connection.idling import Idle
from holon_actors.durable.connection.store_connection import POLL_S
from holon_actors.durable.rows import decisions, keys
from holon_actors.durable.rows.job_rows import INBOX_MARKERS
from holon_actors.durable.rows.layouts import unpack
from holon_actors.jobs import FINISHED
from holon_actors.storage.store import Range, Row, Write

if TYPE_CHECKING:
    from holon_actors.durable.host.job_runner import JobRunner

__all__ = [
    "Poller",
]

_TIMERS = 256  # in one poll
_CLAIMS = 256
_IDLE = Idle(POLL_S, timers=[keys.TIMERS], watches_leases=True)


class Poller:
    """Finds the work of one engine."""

    def __init__(self, runner: JobRunner) -> None:
        self._runner = runner
        self._connection = runner.connection
        self._timers_from = keys.TIMERS  # behind those that are for other engines

    async def poll(self) -> float | Idle:
        """Look once. Returns the seconds until the next look."""
        runner = self._runner
        connection = self._connection
        leases = self._runner.leases
        names = [] if runner.is_draining else runner.registry.names(leases.peers)
        limit = min(max(runner.free_slots, 1), _CLAIMS) + len(runner.unreadable.keys)
        queues = [keys.under(keys.queue(name), limit) for name in names]
        due = keys.until(keys.TIMERS, connection.in_seconds(0), _TIMERS)
        ranges = [keys.under(keys.LEASES), due._replace(start=self._timers_from), *queues]
        snapshot = await connection.read(
            [*ranges, *leases.orphan_ranges()], retry_config_errors=True
        )
        lease_rows, timers, *rest = snapshot.rows
        orphans = [row for rows in rest[len(names) :] for row in rows]

        has_more = await leases.observe(lease_rows, snapshot.now)
        if orphans:
            has_more |= await leases.recover(orphans)
        is_full = len(timers) == _TIMERS
        self._timers_from = timers[-1].key + b"\x00" if is_full else keys.TIMERS
        if timers:
            has_more |= await self._take_timers(timers) or is_full
        has_more |= await self._claim(dict(zip(names, rest, strict=False)), limit)
        return 0.0 if has_more else _IDLE

    # --- signals ---

    async def _take_timers(self, timers: Sequence[Row]) -> bool:
        """Pass signals to the jobs in memory, and wake those without an owner."""
        by_job: dict[tuple[str, bytes], list[Row]] = {}
        for row in timers:
            job_id, nonce = unpack(row.value)
            run = self._runner.runs.get(job_id)
            if run is None or run.head.nonce != nonce:
                by_job.setdefault((job_id, nonce), []).append(row)
            elif row.key.startswith(INBOX_MARKERS):
                run.note_inbox_marker(row.key)
        wanted = [key for job in by_job for key in (keys.head(job[0]), keys.messages(*job))]
        found = await self._connection.get(wanted, retry_config_errors=True)
        writes = []
        for at, (job, rows) in enumerate(by_job.items()):
            writes += await self._writes_for(
                job, rows, found[2 * at], found[2 * at + 1] is not None
            )
        return any(
            await asyncio.gather(
                *(self._connection.write(w, retry_config_errors=True) for w in writes)
            )
        )

    async def _writes_for(
        self, wanted: tuple[str, bytes], timers: list[Row], row: Row | None, is_cancelled: bool
    ) -> list[Write]:
        connection = self._connection
        job = self._runner.unreadable.job_of(row)
        if job is None and row is not None:
            return []
        messages = [each for each in timers if each.key.startswith(INBOX_MARKERS)]
        if job is None or job.head.nonce != wanted[1]:
            inbox = keys.under(keys.inbox(*wanted))[:2]
            return [
                Write(m.key, m.stamp, connection.new_row_version(), None, clears=[inbox])
                for m in messages
            ]
        head = job.head
        if head.owner is not None:
            return []
        if head.status not in FINISHED:
            records = None
            if is_cancelled:
                records = await records_to_stop(
                    connection, head, self._runner.leases.peers, retry_config_errors=True
                )
            decisions.wake(
                job,
                connection.now(),
                self._runner.retention_s,
                cancel=is_cancelled,
                has_message=bool(messages),
                records=records,
            )
        if not job.needs_write:  # its next owner reads the inbox
            return [
                Write(each.key, each.stamp, connection.new_row_version(), None) for each in messages
            ]
        for each in messages:
            job.put(each.key, None)
        return [job.write(connection.new_row_version())]

    # --- queued jobs ---

    async def _claim(self, first_rows: dict[str, Sequence[Row]], limit: int) -> bool:
        """Claim jobs by priority, while there is room. Returns whether to look again at once."""
        runner = self._runner
        ready: list[tuple[bytes, str]] = []
        is_cut_off = False
        for name, rows in first_rows.items():
            if rows and not runner.is_blocked(name):
                found = await self._ready_jobs(name, rows, limit)
                ready += found
                is_cut_off |= len(found) >= limit
        ready = sorted(each for each in ready if keys.head(each[1]) not in runner.unreadable.keys)
        for _, job_id in ready:
            self._check_ownership(job_id)
        wanted = [job_id for _, job_id in ready if job_id not in runner.runs][
            : max(runner.free_slots, 0)
        ]
        runner.has_backlog = is_cut_off or len(ready) > len(wanted)
        claimed = []
        for row in await self._connection.get(
            [keys.head(each) for each in wanted], retry_config_errors=True
        ):
            job = runner.unreadable.job_of(row)
            if job and job.head.ready_at is not None and runner.free_slots > 0:
                claimed.append(runner.claim(job))
        # Or the next poll would find these jobs again.
        await asyncio.gather(*(each for each in claimed if each is not None))
        return bool(wanted) and runner.has_backlog and runner.free_slots > 0

    def _check_ownership(self, job_id: str) -> None:
        """Have a job write its head if it is both in the queue and in memory. If it was taken over
        while it waited, the write is refused, and the job can be claimed again.
        """
        run = self._runner.runs.get(job_id)
        if run is not None and not run.is_closing and run.journal.is_idle:
            run.journal.rows.is_changed = True
            run.wake()

    async def _ready_jobs(
        self, name: str, rows: Sequence[Row], limit: int
    ) -> list[tuple[bytes, str]]:
        """Return the first jobs of each version of a flow that this engine runs, with their
        rank.
        """
        runner = self._runner
        prefix = keys.queue(name)
        found = []
        while rows:
            lane = b""
            for row in rows:
                lane = keys.with_next_text(row.key, prefix)
                if (
                    runner.registry.flow_for(name, lane[len(prefix) :], runner.leases.peers)
                    is not None
                ):
                    found.append((row.key[len(lane) :], unpack(row.value)[0]))
            if len(rows) < limit:
                break
            further = Range(keys.after(lane), keys.after(prefix), limit)
            (rows,) = (await self._connection.read([further], retry_config_errors=True)).rows
        return found

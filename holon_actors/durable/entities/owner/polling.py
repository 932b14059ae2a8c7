"""Polls for the work of entities that no caller brings: stored messages, reminders and the
outbox.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING

from holon_actors.durable.client import NewJob
from holon_actors.durable.codec import dump_error
from holon_actors.durable.connection import POLL_S, Idle
from holon_actors.durable.rows import (
    DeadLetter,
    EntityHead,
    Head,
    JobInput,
    Name,
    Outcome,
    Stored,
    Submitted,
    entity_layouts,
    keys,
    unpack,
)
from holon_actors.jobs import FINISHED
from holon_actors.serving.errors import KeyReused
from holon_actors.storage.store import Row, Write

if TYPE_CHECKING:
    from holon_actors.durable.entities.owner.host import EntityHost


_ROWS = 256  # of each kind in one poll
_FEW_HOSTS = 3  # for which it is cheap that each looks at everything
_BURST_S = 0.6  # by which polls that find nothing may be ahead of an even pace

_log = logging.getLogger("holon_actors.durable")


class EntityPoller:
    """Finds the work of one entity host. When idle, it is one read.

    Among many hosts, one leaves a row to the host that is likely to take it until it has seen the
    row for a poll, and notifications do not make it poll much more often than when it is idle.
    """

    def __init__(self, host: EntityHost) -> None:
        self._host = host
        self._connection = host.connection
        self._from: dict[str, bytes] = {}  # by type: behind the timer rows for other engines
        self._due: float | None = None  # a reminder that comes before the next poll
        self._starting: dict[bytes, asyncio.Task[None]] = {}  # by the key in the outbox
        self._seen: dict[bytes, float] = {}  # the rows of the last poll, and since when
        self._paced_until = 0.0  # when the polls that found nothing would be over at an even pace
        self.paused_until = 0.0  # by the local clock

    def note_due(self, at: float) -> None:
        """Poll at a time, if that is before the next regular poll."""
        if at < self._connection.now() + POLL_S and (self._due is None or at < self._due):
            self._due = at
            self._host.poll_soon()

    async def poll(self) -> float | Idle:
        """Poll once. Returns the seconds until the next poll."""
        host = self._host
        connection = self._connection
        started = connection.local_time()
        if 1e-3 < (pause_s := self.paused_until - started) <= POLL_S:
            return pause_s
        types = [] if host.is_draining else list(host.types)
        ranges = [keys.under(entity_layouts.OUTBOX, _ROWS)]
        for each in types:
            due = keys.until(entity_layouts.timers(each), connection.in_seconds(0), _ROWS)
            ranges.append(due._replace(start=self._from.get(each, due.start)))
        orphans = host.leases.orphan_ranges(entity_layouts.EMPTY_HEADS)
        snapshot = await connection.read([*ranges, *orphans])
        outbox, *rest = snapshot.rows
        has_more = len(outbox) == _ROWS
        found = (row.key for rows in snapshot.rows for row in rows)
        seen = self._seen = {key: self._seen.get(key, started) for key in found}
        hosts = len(host.hosts.by_engine)
        takes_all = hosts <= _FEW_HOSTS or self._from or len(self._seen) >= _ROWS

        def is_due_here(row: Row, name: Name) -> bool:
            is_late = abs(started - seen[row.key]) >= POLL_S
            is_own = takes_all or is_late or host.find(name) is not None
            return bool(is_own) or self._is_for_this_host(name, None)

        outbox = [row for row in outbox if is_due_here(row, Name(*Submitted.of(row.value).sender))]
        has_work = bool(outbox)
        for each, rows in zip(types, rest, strict=False):
            self._from.pop(each, None)
            if len(rows) == _ROWS:
                self._from[each] = _key_behind(each, rows[-1])
                has_more = True
            own = [row for row in rows if is_due_here(row, Name(each, unpack(row.value)[0]))]
            has_work |= await self._take_timers(each, own)
        await self._start_jobs(outbox)
        if not (takes_all or has_work or self._due):
            paced = min(max(self._paced_until, started), started + _BURST_S)
            self._paced_until = paced + min(hosts / 100, POLL_S)
            self.paused_until = self._paced_until - _BURST_S
        if any(rest[len(types) :]):
            host.leases.expect_orphans()
        await self._delete_empty_heads([row for rows in rest[len(types) :] for row in rows])
        if self._due is not None and self._due < snapshot.now:
            self._due = None
        soon_s = POLL_S if self._due is None else max(self._due - connection.now(), 0) + 1e-3
        timers = [entity_layouts.timers(each) for each in types]
        return 0.0 if has_more else Idle(min(soon_s, POLL_S), timers=timers)

    async def _take_timers(self, entity_type: str, rows: Sequence[Row]) -> bool:
        """Returns whether some are for this host."""
        host = self._host
        of_inboxes = entity_layouts.inbox_markers(entity_type)
        by_name: dict[Name, list[bytes | None]] = {}
        for row in rows:
            name = Name(entity_type, unpack(row.value)[0])
            by_name.setdefault(name, []).append(row.key if row.key.startswith(of_inboxes) else None)
        absent = [name for name in by_name if host.find(name) is None]
        heads = await self._connection.get([name.head for name in absent])
        own = [
            name
            for name, row in zip(absent, heads, strict=True)
            if self._is_for_this_host(name, row)
        ]
        await asyncio.gather(*map(host.activate, own))
        for name, timers in by_name.items():
            if (activation := host.find(name)) is not None:
                activation.note_poll()
                for key in timers:
                    activation.inbox.check_soon(key)
        return bool(own) or len(absent) < len(by_name)

    def _is_for_this_host(self, name: Name, row: Row | None) -> bool:
        host = self._host
        head = EntityHead(*name) if row is None else EntityHead.of(row.value)
        if row is not None and host.unreadable.get(name) == row.stamp:
            return False
        if head.owner in host.hosts.by_engine:
            return head.owner == host.id
        ranked = host.hosts.ranked(head)
        return bool(ranked) and ranked[0].engine == host.id

    async def empty_outbox(self) -> None:
        """Create all jobs that turns have submitted."""
        outbox = keys.under(entity_layouts.OUTBOX)
        async for rows in self._connection.scan(outbox, _ROWS):
            await self._start_jobs(rows)

    async def start_jobs(self, outbox_keys: Sequence[bytes]) -> None:
        """Create the jobs with these keys in the outbox, unless that is done."""
        snapshot = await self._host.reads.read(*map(keys.only, outbox_keys))
        await self._start_jobs([row for rows in snapshot.rows for row in rows])

    async def _start_jobs(self, rows: Sequence[Row]) -> None:
        async def start(row: Row) -> None:
            try:
                await self._start_job(row)
            finally:
                del self._starting[row.key]

        for row in rows:
            if row.key not in self._starting:
                self._starting[row.key] = self._host.tasks.spawn(start(row))
        if rows:
            await asyncio.wait([self._starting[row.key] for row in rows])

    async def _start_job(self, row: Row) -> None:
        """Create a job of the outbox, in the write that removes it from there."""
        connection = self._connection
        submitted = Submitted.of(row.value)
        job = NewJob(Head.of(submitted.head), JobInput.of(submitted.given))
        job.schedule(min(keys.time_of(row.key[1:]), connection.in_seconds(0)))
        job.put(row.key, None)
        if await self._host.create_job(job):
            return
        wanted = [keys.only(keys.head(job.head.id)), keys.only(keys.outcome(job.head.id))]
        snapshot = await connection.read(wanted)
        heads, outcomes = snapshot.rows
        if not heads or (other := Head.of(heads[0].value)).nonce == job.head.nonce:
            return
        name = Name(*submitted.sender)
        error = _conflict(job, other)
        puts = []
        if error is not None:
            dead_letter = DeadLetter(*name, "job", row.value, dump_error(error), 1, snapshot.now)
            puts = [(entity_layouts.DEAD_LETTERS + row.key[1:], dead_letter.packed())]
        elif job.head.subscriber is not None and other.status in (*FINISHED, "paused"):
            update = _update_of(other, outcomes, snapshot.now)
            update.trace = job.given.trace
            puts = entity_layouts.delivery(name, update, keys.number(connection.new_row_version()))
        removal = Write(row.key, row.stamp, connection.new_row_version(), None, puts)
        if await connection.write(removal) and error is not None:
            self._host.dead_letters[name.type] += 1
            _log.error("%s: a job that it has submitted is now a dead letter: %s", name, error)

    async def _delete_empty_heads(self, rows: Sequence[Row]) -> None:
        """Delete what is left of entities that a dead entity host had only read."""
        connection = self._connection
        names = [Name(*unpack(row.value)) for row in rows]
        heads = await connection.get([name.head for name in names])
        writes = []
        lease_keys = []
        for row, found in zip(rows, heads, strict=True):
            if found is None or (head := EntityHead.of(found.value)).owner is None:
                continue
            prefix = entity_layouts.EMPTY_HEADS + keys.text(head.owner)
            if head.is_empty and row.key.startswith(prefix):
                writes.append(
                    Write(found.key, found.stamp, connection.new_row_version(), None, (), [row.key])
                )
                lease_keys.append(keys.lease(head.owner))
        leases = await connection.get(lease_keys)
        orphans = (write for write, lease in zip(writes, leases, strict=True) if lease is None)
        await asyncio.gather(*(connection.write(write) for write in orphans))


def _key_behind(entity_type: str, last: Row) -> bytes:
    """Return where to read on. The further markers of an entity's backlog are skipped."""
    markers = entity_layouts.markers_of(Name(entity_type, unpack(last.value)[0]))
    return keys.after(markers) if last.key.startswith(markers) else last.key + b"\x00"


def _conflict(job: NewJob, stored: Head) -> KeyReused | None:
    """Return the error if the stored job with the same id cannot stand in for a submitted one."""
    if not job.is_same_as(stored):
        reason = "is used for another job"
    elif stored.status in FINISHED or job.head.subscriber in (None, stored.subscriber):
        return None
    else:
        reason = "is used for an unfinished job that will not notify this entity"
    error = KeyReused(stored.id)
    error.args = (f"the job id {stored.id!r} {reason}",)
    return error


def _update_of(head: Head, outcomes: Sequence[Row], now: float) -> Stored:
    """Return the `JobUpdate` of a job that has finished or paused."""
    result = Outcome.of(outcomes[0].value).data if head.status == "done" else b""
    error = f"{head.pause_reason}: {head.error}" if head.status == "paused" else head.error or None
    return Stored(result, now, None, [head.id, head.status, error])

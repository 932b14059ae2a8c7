"""The queue of the jobs that have one flow and one key, and which of them may start.

A job that is due waits in the queue's *backlog*. It is *admitted* by a write that the queue's row
guards: that moves it among the jobs that are ready to run, and gives it a *place*, which counts for
`key_concurrency` and, unlike a slot, is kept during waits. A queue that can start a job has a
*ticket*: its position in the round robin of keys. Engines look at no other queue, so one that a
limit holds back costs nothing. A write that may give a queue a ticket leaves a *key marker*.

A backlog has three sections, so that a job which a limit holds back hides none that is exempt:
jobs that continue after a wait, those that start in the place of an ancestor, and all others.

An admitted job may still wait for a limit of its first step. A queue with a rate or a window keeps
it as *starting*, and counts it as if it started now, until it finds the time of its real start.

The *window* is the most jobs of a queue that may be starting at once. A job's *head* is the row
with its state, and its *nonce* tells it from other jobs with the same id. A row *guards* a write if
the write is applied only while that row is unchanged.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.flows.durations import Rate
from holon_actors.persistence.rows import keys, life_cycle
from holon_actors.persistence.rows.layouts import Head, Layout, pack, unpack
from holon_actors.storage.store import ABSENT, Range, Row, Write

if TYPE_CHECKING:
    from holon_actors.persistence.rows.sibling_queues import SiblingQueues

# The first byte of a row in each section of a backlog. The rows of new jobs start with their
# priority instead, whose first byte is at least `_NEW`.
_CONTINUING = b"\x01"
_SHARING = b"\x02"
_NEW = b"\x03"

# A queue has at most this many starting jobs, because each visit of the queue reads their rows.
_STARTING_MAX = 128
# Bounds for the time after which a queue looks for starts that have left no marker.
_CHECK_MIN_S = 0.1
_CHECK_MAX_S = 600.0
# The same for a queue that waits for a sibling, for which 0.5.0 has stored no marker.
_SIBLING_CHECK_MIN_S = 1.0
_SIBLING_CHECK_MAX_S = 60.0


class KeyLimits(NamedTuple):
    """The `key_concurrency` and `key_rate` of a flow."""

    places: int | None = None
    rate: Rate | None = None
    # The size of a global limit that each job needs. At most this many jobs are starting at once,
    # or engines would race for that limit.
    window: int | None = None
    siblings: tuple[str, ...] = ()  # The other flows that share the places: see `sibling_queues`.

    @property
    def stored(self) -> list[float | None]:
        """The limits as `QueueState.limits` stores them."""
        return [self.places, self.window, *(self.rate or ())]


@dataclass(slots=True)
class QueueState(Layout):
    """The row of a queue. It exists while the queue has a backlog, or has used up some of its
    rate.
    """

    next_row: bytes | None = None  # the key of its ticket, or of the marker for a later time
    held_by: str | None = None  # "key_concurrency", "key_rate", "window" or "sibling"
    # When the queue last admitted a job.
    served_at: float = 0.0
    paced_until: float = 0.0  # when its starts so far would be over at an even pace
    # A row that 0.3.0 has written lacks the fields from here on.
    paced_at: float | None = None  # The time of the last start.
    distance_s: float | None = None  # The rate's time between two starts, as of the last start.
    # The limits from which `next_row` and `held_by` were computed.
    limits: list[float | None] | None = None
    starting: Sequence[Sequence[Any]] = ()  # Each entry has the fields of a `_Starting`.
    siblings: Sequence[str] = ()  # See `KeyLimits`. Rows from before 0.7.0 lack this field.

    def paced_by(self, rate: Rate) -> float:
        """Return `paced_until` for a rate that may have changed. At most one burst counts."""
        last_start = self.paced_at or self.served_at
        scale = rate.distance_s / (self.distance_s or rate.distance_s)
        return last_start + min((self.paced_until - last_start) * scale, rate.seconds)

    def count_start(self, rate: Rate, now: float) -> None:
        """Use up one start of a rate."""
        self.paced_until = max(self.paced_by(rate), now) + rate.distance_s
        self.paced_at = now
        self.distance_s = rate.distance_s

    @property
    def waits_for_rate(self) -> bool:
        """True if the queue has jobs that only the rate holds back."""
        is_timed = self.next_row is not None and self.next_row.startswith(keys.TIMED_KEY_MARKERS)
        return self.held_by == "key_rate" or (self.held_by == "key_concurrency" and is_timed)


class DueJob(NamedTuple):
    """A row of a backlog."""

    row_key: bytes
    id: str
    nonce: bytes
    ready_at: float
    version: bytes
    priority: int
    due_at: float
    ready_key: bytes  # The key that the job's row gets among the jobs that are ready to run.


class _Starting(NamedTuple):
    """A job that was admitted, and is not known to have started yet."""

    id: str
    nonce: bytes
    priority: int
    ready_key: bytes
    admitted_at: float


class Ticket(NamedTuple):
    """A queue that can start a job. Of those with one priority, the earliest goes first."""

    flow: str
    version: bytes
    key: str
    priority: int
    at: float

    @property
    def row_key(self) -> bytes:
        """The key of its row."""
        rank = keys.priority(self.priority) + keys.time(self.at) + keys.text(self.key)
        return keys.wait_list(self.flow, self.version, keys.TICKETS) + rank


class KeyQueue:
    """A queue as one snapshot shows it, and the changes that follow from that.

    Read its `ranges`, and pass the rows to the constructor. Then call `note_starts` and `admit`,
    and commit the `writes`.
    """

    def __init__(
        self,
        flow: str,
        key: str,
        rows: Sequence[Sequence[Row]],
        now: float,
        siblings: Sequence[str] = (),
    ) -> None:
        state_rows, continuing, sharing, new, *places = rows[:5]
        self._siblings = _sibling_queues()(flow, key, siblings, rows[5:]) if siblings else None
        self.flow = flow
        self.key = key
        self.admitted: list[DueJob] = []
        self.ticket: Ticket | None = None
        self._row_version = state_rows[0].stamp if state_rows else ABSENT
        self._state = QueueState.of(state_rows[0].value) if state_rows else QueueState()
        self._next_row_before = self._state.next_row
        self._continuing = _due_jobs(continuing)
        self._sharing = _due_jobs(sharing)
        self._new = _due_jobs(new)
        self._placed: list[DueJob] = []  # the admitted jobs that get a place
        self._places = sum(map(len, places))  # How many places are taken.
        self._starting = [_Starting(*values[:5]) for values in self._state.starting]
        self._now = now

    @staticmethod
    def ranges(flow: str, key: str, jobs: int, limits: KeyLimits) -> list[Range]:
        """Return the ranges to read in order to admit up to `jobs` jobs."""
        backlog = keys.backlog(flow, key)
        ranges = [
            keys.only(keys.key_queue(flow, key)),
            Range(backlog + _CONTINUING, backlog + _SHARING, jobs + 1),
            Range(backlog + _SHARING, backlog + _NEW, jobs + 1),
            Range(backlog + _NEW, keys.after(backlog), jobs + 1),
        ]
        if limits.places:
            ranges.append(keys.under(keys.places(flow, key), limits.places))
        if limits.siblings:
            ranges += _sibling_queues().ranges(flow, key, limits.siblings, _NEW, limits.places)
        return ranges

    @property
    def starting(self) -> list[tuple[bytes, bytes]]:
        """For each starting job, the key of its row and that of its row among the ready jobs."""
        return [(keys.head(job.id), job.ready_key) for job in self._starting]

    def note_starts(
        self, heads: Mapping[bytes, Head], ready: set[bytes], rate: Rate | None
    ) -> None:
        """Find out which starting jobs have started, and count their real start times for the rate.

        The caller has read the keys in `starting`. `heads` has the jobs that exist, by nonce, and
        `ready` has the keys of the rows that still exist among the ready jobs.
        """
        before, self._starting = self._starting, []
        times = []
        for job in before:
            head = heads.get(job.nonce)
            if head and life_cycle.is_starting(head, is_admitted=job.ready_key in ready):
                self._starting.append(job)
                times.append(self._now)
            elif head is None:
                times.append(job.admitted_at)
            elif head.has_started:  # Otherwise the job is back in the backlog, or was stopped.
                times.append(max(job.admitted_at, head.last_start_at or 0.0))
        state = self._state
        # At its admission, each starting job has moved `paced_until` ahead by `distance_s`. That is
        # taken back, and counted again from the job's real start. This uses the stored distance and
        # not `count_start`, which would cap the starts if the rate was lowered since.
        if rate is not None and state.distance_s:
            state.paced_until -= len(before) * state.distance_s
            for started_at in sorted(times):
                state.paced_at = min(started_at, self._now)
                state.paced_until = max(state.paced_until, state.paced_at) + state.distance_s

    def admit(self, jobs: int, version: bytes, limits: KeyLimits, due_before: float) -> None:
        """Admit up to `jobs` of the first jobs, as long as they have `version` and one priority.

        A new job is admitted only if it was due before `due_before`. From that time on, the backlog
        may still lack jobs that come before it.
        """
        state = self._state
        state.paced_at = state.paced_at or state.served_at
        # A queue without a row admits nothing yet. Its write expects the row to be absent, which
        # would also hold if another engine had created, used and deleted the row in the meantime.
        attempts = 0 if self._row_version == ABSENT else jobs
        if self._siblings is not None and not self._siblings.has_permit:
            attempts = 0
        for _ in range(attempts):
            section = self._next_section(limits)
            if section is None:
                break
            if section is self._new and section[0].due_at >= due_before:
                break
            job = section[0]
            if (job.version, job.priority) != (version, (self.admitted or section)[0].priority):
                break
            self.admitted.append(section.popleft())
            state.served_at = self._now
            if section is self._new:
                self._placed.append(job)
                self._places += 1
            if limits.rate is not None and section is not self._continuing:
                state.count_start(limits.rate, self._now)
            if (limits.rate or limits.window) and section is not self._continuing:
                starting = _Starting(job.id, job.nonce, job.priority, job.ready_key, self._now)
                self._starting.append(starting)
        state.starting = self._starting
        self._plan_next(limits)

    def _sections(self, limits: KeyLimits) -> list[tuple[deque[DueJob], str | None]]:
        """Return the sections that have jobs, each with the limit that holds it back."""
        rate = limits.rate
        is_early = rate is not None and self._state.paced_by(rate) - rate.burst_s > self._now
        by_rate = "key_rate" if is_early else None
        is_full = self._places >= (limits.places or math.inf)
        sharing_limit = by_rate or self._by_window(self._sharing, limits)
        new_limit = "key_concurrency" if is_full else by_rate or self._by_window(self._new, limits)
        if not is_full and self._waits_for_sibling(limits):
            new_limit = "sibling"
        sections = (
            (self._continuing, None),
            (self._sharing, sharing_limit),
            (self._new, new_limit),
        )
        return [(jobs, held_by) for jobs, held_by in sections if jobs]

    def _waits_for_sibling(self, limits: KeyLimits) -> bool:
        """Return whether a sibling has the next new job, or the remaining places."""
        if self._siblings is None:
            return False
        is_full = self._places + self._siblings.places >= (limits.places or math.inf)
        return is_full or self.next_sibling is not None

    @property
    def is_held_by_sibling(self) -> bool:
        """True if `admit` has left new jobs waiting while a sibling has a place."""
        return self._siblings is not None and self._siblings.places > 0 and bool(self._new)

    @property
    def next_sibling(self) -> str | None:
        """The sibling whose first new job comes before all of this queue's."""
        if self._siblings is None:
            return None
        return self._siblings.ahead_of(self._new[0].row_key if self._new else None)

    def _by_window(self, jobs: deque[DueJob], limits: KeyLimits) -> str | None:
        """Return "window" if too many jobs are starting ahead of the first of `jobs`, else None."""
        ahead = sum(job.priority >= jobs[0].priority for job in self._starting) if jobs else 0
        return "window" if ahead >= min(limits.window or math.inf, _STARTING_MAX) else None

    def _next_section(self, limits: KeyLimits) -> deque[DueJob] | None:
        """Return the section whose first job comes next, among those that no limit holds back."""
        free = (jobs for jobs, held_by in self._sections(limits) if held_by is None)
        return max(free, key=lambda jobs: jobs[0].priority, default=None)

    def _plan_next(self, limits: KeyLimits) -> None:
        """Decide when the queue is looked at next: for its ticket, at a time, or for a marker."""
        state = self._state
        held_by = [limit for _, limit in self._sections(limits)]
        state.held_by = held_by[-1] if held_by else None
        state.next_row = None
        state.limits = limits.stored
        state.siblings = list(limits.siblings)
        waited_s = min(self._now - state.served_at, _CHECK_MAX_S)
        paced_until = state.paced_by(limits.rate) if limits.rate else state.paced_until
        section = self._next_section(limits)
        if section is not None:
            first_job = section[0]
            waiting_since = max(first_job.due_at, state.served_at)
            self.ticket = Ticket(
                self.flow, first_job.version, self.key, first_job.priority, waiting_since
            )
            state.next_row = self.ticket.row_key
        elif "key_rate" in held_by and limits.rate is not None:
            due = paced_until - limits.rate.burst_s
            # The starting jobs use up the whole burst, so time alone frees nothing.
            if len(self._starting) >= limits.rate.starts:
                due = max(due, self._now + waited_s)
            state.next_row = keys.timed_key_marker(due, self.flow, self.key)
        elif self._starting and ("window" in held_by or not held_by):
            due = self._now + max(waited_s, _CHECK_MIN_S)
            if not held_by:
                due = max(due, paced_until)
            state.next_row = keys.timed_key_marker(due, self.flow, self.key)
        elif "sibling" in held_by:
            age_s = self._now - self._new[0].due_at
            due = self._now + min(max(age_s, _SIBLING_CHECK_MIN_S), _SIBLING_CHECK_MAX_S)
            state.next_row = keys.timed_key_marker(due, self.flow, self.key)
        elif not held_by and paced_until > self._now:
            state.next_row = keys.timed_key_marker(paced_until, self.flow, self.key)

    def writes(self, read_rows: Sequence[Row], row_version: int) -> list[Write]:
        """Return the writes of the changes.

        They delete `read_rows`, the markers and tickets that were read before the snapshot. The
        queue's row is written even if it is unchanged, so that no decision on an earlier snapshot
        can follow.
        """
        state = self._state
        is_needed = state.next_row is not None or state.held_by is not None
        sibling = self.next_sibling
        puts = [] if sibling is None else [key_marker_for(sibling, self.key, row_version)]
        if self._row_version == ABSENT and not is_needed:
            deletions = [Write(row.key, row.stamp, row_version, None) for row in read_rows]
            return deletions + [Write(key, ABSENT, row_version, value) for key, value in puts]
        if state.next_row is not None:
            value = pack(self.flow, self.key) if self.ticket is None else pack(*self.ticket)
            puts.append((state.next_row, value))
        # A late copy of this write would create the row again. The marker gets it removed then.
        elif self._row_version == ABSENT:
            puts.append(key_marker_for(self.flow, self.key, row_version))
        outdated = {self._next_row_before, *(row.key for row in read_rows)} - {state.next_row}
        deletes = sorted(key for key in outdated if key is not None)
        puts += [(self.place_of(job), pack(job.id, job.nonce)) for job in self._placed]
        for job in self.admitted:
            puts.append((job.ready_key, pack(job.id, job.nonce, job.ready_at, self.flow, self.key)))
            deletes.append(job.row_key)
        state_key = keys.key_queue(self.flow, self.key)
        value_or_none = state.packed() if is_needed else None
        puts = [*dict(puts).items()]
        write = Write(state_key, self._row_version, row_version, value_or_none, puts, deletes)
        if self._siblings is not None:
            write = self._siblings.with_permits(write, admits=bool(self._placed))
        return [write]

    @staticmethod
    def removal(state_rows: Sequence[Row], markers: Sequence[Row], row_version: int) -> list[Write]:
        """Return the writes that remove the row of a queue without jobs, and its markers."""
        writes = [Write(row.key, row.stamp, row_version, None) for row in markers]
        for row in state_rows:
            next_row = QueueState.of(row.value).next_row
            deletes = [] if next_row is None else [next_row]
            deletes.append(keys.QUEUE_PERMITS + row.key.removeprefix(keys.KEY_QUEUES))
            writes.append(Write(row.key, row.stamp, row_version, None, deletes=deletes))
        return writes

    def place_of(self, job: DueJob) -> bytes:
        """Return the key of a job's place."""
        return keys.places(self.flow, self.key) + job.nonce


def _sibling_queues() -> type[SiblingQueues]:
    from holon_actors.persistence.rows import sibling_queues  # noqa: PLC0415  # Only variants need it.

    return sibling_queues.SiblingQueues


def _due_jobs(rows: Sequence[Row]) -> deque[DueJob]:
    return deque(DueJob(row.key, *unpack(row.value)[:7]) for row in rows)


def backlog_row(head: Head, key: str, version: bytes, ready_key: bytes) -> tuple[bytes, bytes]:
    """Return the row of a job that is due, in the backlog of its key."""
    if head.needs_place:
        section = b""
        position = head.due_at or 0.0
        due_at = head.due_at
    else:
        section = _CONTINUING if life_cycle.is_in_progress(head) else _SHARING
        position = head.created_at
        due_at = head.ready_at
    rank = keys.priority(head.priority) + keys.time(position) + keys.text(head.id)
    value = pack(head.id, head.nonce, head.ready_at, version, head.priority, due_at, ready_key)
    return keys.backlog(head.flow, key) + section + rank, value


def key_marker_for(flow: str, key: str, row_version: int) -> tuple[bytes, bytes]:
    """Return the row which announces that a queue may have a ticket. Writers share no such row."""
    return keys.key_markers(flow, key) + keys.number(row_version), pack(flow, key)

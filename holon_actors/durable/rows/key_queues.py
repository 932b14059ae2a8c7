"""The queue of the jobs that have one flow and one key, and which of them may start.

A job that is due waits in the queue's *backlog*. It is *admitted* by a write that the queue's row
guards: that moves it among the jobs that are ready to run, and gives it a *place*, which counts for
`key_concurrency` and, unlike a slot, is kept during waits. A queue that can start a job has a
*turn*: its position in the round robin of keys. Engines look at no other queue, so one that a limit
holds back costs nothing. A write that may give a queue a turn leaves a *key marker*.

A backlog has three sections, so that a job which a limit holds back hides none that is exempt:
jobs that continue after a wait, those that start in the place of an ancestor, and all others.

An admitted job may still wait for a limit of its first step. A queue with a rate or a window keeps
it as *starting*, and counts it as if it started now, until it finds the time of its real start.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from holon_actors.durable.rows import keys, life_cycle
from holon_actors.durable.rows.layouts import Head, Layout, pack, unpack
from holon_actors.flows.durations import Rate
from holon_actors.storage.store import ABSENT, Range, Row, Write

# What the rows of a section start with. Those of the last one start with a priority.
_CONTINUING = b"\x01"
_SHARING = b"\x02"
_NEW = b"\x03"  # or more

_STARTING_MAX = 128  # of one queue, as each visit reads them
_CHECK_MIN_S, _CHECK_MAX_S = 0.1, 600.0  # until a queue looks for starts that left no marker


class KeyLimits(NamedTuple):
    """The `key_concurrency` and `key_rate` of a flow."""

    places: int | None = None
    rate: Rate | None = None
    # The size of a global limit that each job needs. If more were starting, engines would race.
    window: int | None = None

    @property
    def stored(self) -> list[float | None]:
        """Its form in a `QueueState`."""
        return [self.places, self.window, *(self.rate or ())]


@dataclass(slots=True)
class QueueState(Layout):
    """The row of a queue. It exists while the queue has a backlog, or has used up some of its
    rate.
    """

    next_row: bytes | None = None  # the key of its turn, or of the marker for a later time
    held_by: str | None = None  # "key_concurrency", "key_rate" or "window"
    served_at: float = 0.0
    paced_until: float = 0.0  # when its starts so far would be over at an even pace
    # An engine of 0.3.0 drops the following.
    paced_at: float | None = None  # the last start
    distance_s: float | None = None  # of the rate at that start
    limits: list[float | None] | None = None  # from which `next_row` and `held_by` follow
    starting: Sequence[Sequence[Any]] = ()  # each a `_Starting`

    def paced_by(self, rate: Rate) -> float:
        """Return `paced_until` for a rate that may have changed. At most one burst counts."""
        at = self.paced_at or self.served_at
        scale = rate.distance_s / (self.distance_s or rate.distance_s)
        return at + min((self.paced_until - at) * scale, rate.seconds)

    def count_start(self, rate: Rate, now: float) -> None:
        """Use up one start of a rate."""
        self.paced_until = max(self.paced_by(rate), now) + rate.distance_s
        self.paced_at = now
        self.distance_s = rate.distance_s

    @property
    def waits_for_rate(self) -> bool:
        """True if it has jobs that only the rate holds back."""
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
    ready_key: bytes  # of its row among the jobs that are ready to run


class _Starting(NamedTuple):
    id: str
    nonce: bytes
    priority: int
    ready_key: bytes
    admitted_at: float


class KeyTurn(NamedTuple):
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
        return keys.wait_list(self.flow, self.version, keys.TURNS) + rank


class KeyQueue:
    """A queue as one snapshot shows it, and the changes that follow from that."""

    def __init__(self, flow: str, key: str, rows: Sequence[Sequence[Row]], now: float) -> None:
        own, sections, places = rows[0], rows[1:4], rows[4:]
        self.flow = flow
        self.key = key
        self.admitted: list[DueJob] = []
        self.turn: KeyTurn | None = None
        self._row_version = own[0].stamp if own else ABSENT
        self._state = QueueState.of(own[0].value) if own else QueueState()
        self._next_row_before = self._state.next_row
        self._continuing, self._sharing, self._new = (
            deque(DueJob(row.key, *unpack(row.value)[:7]) for row in each) for each in sections
        )
        self._placed: list[DueJob] = []  # the admitted jobs that get a place
        self._places = sum(map(len, places))
        self._starting = [_Starting(*each[:5]) for each in self._state.starting]
        self._now = now

    @staticmethod
    def ranges(flow: str, key: str, jobs: int, limits: KeyLimits) -> list[Range]:
        """Return what to read in order to admit so many jobs."""
        backlog = keys.backlog(flow, key)
        wanted = [
            keys.only(keys.key_queue(flow, key)),
            Range(backlog + _CONTINUING, backlog + _SHARING, jobs + 1),
            Range(backlog + _SHARING, backlog + _NEW, jobs + 1),
            Range(backlog + _NEW, keys.after(backlog), jobs + 1),
        ]
        if limits.places:
            wanted.append(keys.under(keys.places(flow, key), limits.places))
        return wanted

    @property
    def starting(self) -> list[tuple[bytes, bytes]]:
        """For each starting job, the key of its row and that of its row among the ready jobs."""
        return [(keys.head(job.id), job.ready_key) for job in self._starting]

    def note_starts(
        self, heads: Mapping[bytes, Head], ready: set[bytes], rate: Rate | None
    ) -> None:
        """Take the rows of `starting` that exist: the jobs by nonce, and the keys of the others."""
        before, self._starting = self._starting, []
        times = []
        for job in before:
            head = heads.get(job.nonce)
            if head and life_cycle.is_starting(head, is_admitted=job.ready_key in ready):
                self._starting.append(job)
                times.append(self._now)
            elif head is None or head.has_started:  # else it has gone back, or was stopped
                times.append(max(job.admitted_at, (head.last_start_at if head else None) or 0.0))
        state = self._state
        if rate is not None and state.distance_s:  # of the admission: a lower rate would cap them
            state.paced_until -= len(before) * state.distance_s
            for at in sorted(times):
                state.paced_at = min(at, self._now)
                state.paced_until = max(state.paced_until, state.paced_at) + state.distance_s

    def admit(self, jobs: int, version: bytes, limits: KeyLimits, due_before: float) -> None:
        """Admit up to so many of the first jobs, if they have a version and one priority. The
        backlog may still lack jobs that were not `due_before`.
        """
        state = self._state
        state.paced_at = state.paced_at or state.served_at
        # Without a row, the guard could hold although the queue has been used in the meantime.
        for _ in range(jobs if self._row_version != ABSENT else 0):
            section = self._next_section(limits)
            if section is None or (section is self._new and section[0].due_at >= due_before):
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
        sections = (
            (self._continuing, None),
            (self._sharing, by_rate or self._by_window(self._sharing, limits)),
            (
                self._new,
                "key_concurrency" if is_full else by_rate or self._by_window(self._new, limits),
            ),
        )
        return [(jobs, held_by) for jobs, held_by in sections if jobs]

    def _by_window(self, jobs: deque[DueJob], limits: KeyLimits) -> str | None:
        ahead = sum(each.priority >= jobs[0].priority for each in self._starting) if jobs else 0
        return "window" if ahead >= min(limits.window or math.inf, _STARTING_MAX) else None

    def _next_section(self, limits: KeyLimits) -> deque[DueJob] | None:
        free = (jobs for jobs, held_by in self._sections(limits) if held_by is None)
        return max(free, key=lambda jobs: jobs[0].priority, default=None)

    def _plan_next(self, limits: KeyLimits) -> None:
        state = self._state
        held_by = [limit for _, limit in self._sections(limits)]
        state.held_by = held_by[-1] if held_by else None
        state.next_row = None
        state.limits = limits.stored
        waited_s = min(self._now - state.served_at, _CHECK_MAX_S)
        paced_until = state.paced_by(limits.rate) if limits.rate else state.paced_until
        if (section := self._next_section(limits)) is not None:
            first = section[0]
            at = max(first.due_at, state.served_at)
            self.turn = KeyTurn(self.flow, first.version, self.key, first.priority, at)
            state.next_row = self.turn.row_key
        elif "key_rate" in held_by and limits.rate is not None:
            due = paced_until - limits.rate.burst_s
            if len(self._starting) >= limits.rate.starts:  # time alone frees nothing
                due = max(due, self._now + waited_s)
            state.next_row = keys.timed_key_marker(due, self.flow, self.key)
        elif self._starting and ("window" in held_by or not held_by):
            due = max(self._now + max(waited_s, _CHECK_MIN_S), 0.0 if held_by else paced_until)
            state.next_row = keys.timed_key_marker(due, self.flow, self.key)
        elif not held_by and paced_until > self._now:
            state.next_row = keys.timed_key_marker(paced_until, self.flow, self.key)

    def writes(self, seen: Sequence[Row], row_version: int) -> list[Write]:
        """Return the writes of the changes. They delete the markers and turns that were `seen`
        before the snapshot. The queue's row is written even if it is unchanged, so that no decision
        on an earlier snapshot can follow.
        """
        state = self._state
        is_needed = state.next_row is not None or state.held_by is not None
        if self._row_version == ABSENT and not is_needed:
            return [Write(row.key, row.stamp, row_version, None) for row in seen]
        puts = []
        if state.next_row is not None:
            value = pack(self.flow, self.key) if self.turn is None else pack(*self.turn)
            puts.append((state.next_row, value))
        elif self._row_version == ABSENT:  # a late copy of this write would leave the row for ever
            puts.append(key_marker_for(self.flow, self.key, row_version))
        outdated = {self._next_row_before, *(row.key for row in seen)} - {state.next_row}
        deletes = sorted(key for key in outdated if key is not None)
        puts += [(self.place_of(job), pack(job.id, job.nonce)) for job in self._placed]
        for job in self.admitted:
            puts.append((job.ready_key, pack(job.id, job.nonce, job.ready_at, self.flow, self.key)))
            deletes.append(job.row_key)
        own = keys.key_queue(self.flow, self.key)
        value_or_none = state.packed() if is_needed else None
        return [
            Write(
                own, self._row_version, row_version, value_or_none, [*dict(puts).items()], deletes
            )
        ]

    @staticmethod
    def removal(own: Sequence[Row], markers: Sequence[Row], row_version: int) -> list[Write]:
        """Return the writes that remove the row of a queue without jobs, and its markers."""
        writes = [Write(row.key, row.stamp, row_version, None) for row in markers]
        for row in own:
            next_row = QueueState.of(row.value).next_row
            deletes = [] if next_row is None else [next_row]
            writes.append(Write(row.key, row.stamp, row_version, None, deletes=deletes))
        return writes

    def place_of(self, job: DueJob) -> bytes:
        """Return the key of a job's place."""
        return keys.places(self.flow, self.key) + job.nonce


def backlog_row(head: Head, key: str, version: bytes, ready_key: bytes) -> tuple[bytes, bytes]:
    """Return the row of a job that is due, in the backlog of its key."""
    if head.needs_place:
        section, position, due_at = b"", head.due_at or 0.0, head.due_at
    else:
        section = _CONTINUING if life_cycle.is_in_progress(head) else _SHARING
        position, due_at = head.created_at, head.ready_at
    rank = keys.priority(head.priority) + keys.time(position) + keys.text(head.id)
    value = pack(head.id, head.nonce, head.ready_at, version, head.priority, due_at, ready_key)
    return keys.backlog(head.flow, key) + section + rank, value


def key_marker_for(flow: str, key: str, row_version: int) -> tuple[bytes, bytes]:
    """Return the row which announces that a queue may have a turn. Writers share no such row."""
    return keys.key_markers(flow, key) + keys.number(row_version), pack(flow, key)

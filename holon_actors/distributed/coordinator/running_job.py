"""A job that a coordinator has at the moment."""

from __future__ import annotations

from bisect import bisect_right, insort
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from math import inf
from operator import attrgetter
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.distributed import messages
from holon_actors.distributed.packed import size_of
from holon_actors.distributed.reports import JobTrace, LogLine, WorkerShare
from holon_actors.distributed.scheduling import JobPlan, JobTasks, Lease, Needs, Spans

_start = attrgetter("start")

_LINES_MAX = 1_000
_TEXT_MAX = 200_000  # characters: a Raft group stores the log as one entry

SPARE_S = 5.0
_NO_LABELS: frozenset[str] = frozenset()


@dataclass(slots=True, eq=False, repr=False)
class JobInput:
    """Input that is kept until its tasks are done."""

    _pieces: list[messages.AddInput] = field(default_factory=list)
    size: int = 0  # in bytes
    total: int | None = None  # the number of tasks, once it is known

    def add(self, piece: messages.AddInput) -> None:
        """Keep a piece. Pieces do not overlap."""
        if piece.value is not None:
            insort(self._pieces, piece, key=_start)
            self.size += size_of(piece.value)
        if piece.complete:
            self.total = piece.stop

    def between(self, start: int, stop: int) -> list[messages.InputPiece]:
        """Return the input of some tasks."""
        pieces = []
        at = bisect_right(self._pieces, start, key=_start) - 1
        while start < stop:
            piece = self._pieces[at]
            end = min(stop, piece.stop)
            assert piece.value is not None
            pieces.append(messages.InputPiece(piece.value, start - piece.start, end - piece.start))
            start = end
            at += 1
        return pieces

    def drop(self, start: int, stop: int, done: Spans) -> None:
        """Forget pieces that nobody needs, as the tasks from `start` to `stop` are done now."""
        at = max(0, bisect_right(self._pieces, start, key=_start) - 1)
        while at < len(self._pieces) and self._pieces[at].start < stop:
            piece = self._pieces[at]
            if done.missing(piece.start, piece.stop):
                at += 1
            else:
                assert piece.value is not None
                self.size -= size_of(piece.value)
                del self._pieces[at]

    def __iter__(self) -> Iterator[messages.AddInput]:
        return iter(self._pieces)


# What the tasks of a job log and print.


@dataclass(slots=True, eq=False, repr=False)
class JobLog:
    """The last lines of a job."""

    lines: deque[LogLine] = field(default_factory=deque)
    count: int = 0  # also those that are gone
    _size: int = 0

    def add(self, worker: str, lines: Iterable[LogLine]) -> None:
        """Keep lines of a worker."""
        kept = self.lines
        for line in lines:
            kept.append(LogLine(line.at, line.level, line.logger, line.text, worker))
            self.count += 1
            self._size += len(line.text)
        while len(kept) > _LINES_MAX or self._size > _TEXT_MAX:
            self._size -= len(kept.popleft().text)


def lines_from(first: int, lines: Iterable[LogLine], count: int) -> list[LogLine]:
    """Return the lines from number `first` on. `lines` are the last ones of `count`."""
    kept = list(lines)
    return kept[max(0, first - (count - len(kept))) :]


@dataclass(slots=True, eq=False, repr=False)
class JobTimes:
    """Sums over the batches of a job. It is made when the first one is sent, so that jobs that wait
    take no space.
    """

    started: float
    retries: int = 0  # tasks that were lost with a worker
    _transfer_s: float = 0.0
    _shares: dict[str, tuple[int, float]] = field(default_factory=dict)  # by worker: tasks, seconds

    def note_batch(self, worker: str, tasks: int, held_s: float, took_s: float) -> None:
        """Count a batch. `held_s` is the time from when it was sent until its last result came, and
        `took_s` how much of it was at the worker.
        """
        self._transfer_s += max(0.0, held_s - took_s)
        known, seconds = self._shares.get(worker, (0, 0.0))
        self._shares[worker] = known + tasks, seconds + took_s

    def trace(self, opened_at: float) -> JobTrace:
        """Return the sums."""
        shares = [WorkerShare(name, *share) for name, share in self._shares.items()]
        shares.sort(key=lambda share: share.running_s / share.tasks, reverse=True)
        running_s = sum(share.running_s for share in shares)
        queued_s = self.started - opened_at
        return JobTrace(queued_s, running_s, self._transfer_s, self.retries, shares)


@dataclass(slots=True, eq=False, repr=False)
class RunningJob:
    """Input and listeners of a job. Which tasks are done is known to the scheduler."""

    opened: messages.OpenJob
    client: ActorRef[Any] | None  # which the job needs; None for a durable one with all its input
    opened_at: float
    submitter: ActorRef[Any] | None = field(init=False)
    is_accepted: bool = field(init=False)
    until: float = field(init=False)
    input: JobInput = field(default_factory=JobInput)
    followers: list[ActorRef[Any]] = field(default_factory=list)
    told: int = 0  # tasks whose results are kept, and were sent to the followers
    times: JobTimes | None = None  # once a worker has had a batch
    tasks: JobTasks | None = None  # once the scheduler has it
    log: JobLog | None = None
    code: str | None = None  # of the worker that had the last batch
    warning: str | None = None  # the last one
    slots: int = 0  # of its workers, as reported to its client
    failure: messages.JobEnded | None = None  # it ends so, once the tasks before are done

    def __post_init__(self) -> None:
        opened = self.opened
        self.submitter = self.client
        self.is_accepted = not opened.durable
        self.until = inf if opened.timeout_s is None else self.opened_at + opened.timeout_s
        if self.client is not None and not opened.durable:
            self.followers.append(self.client)

    @property
    def needs(self) -> Needs:
        """What a worker must have. Only of a job that the scheduler has."""
        assert self.tasks is not None
        return self.tasks.work.needs

    def plan(self) -> JobPlan:
        """Return what the scheduler needs to know."""
        opened = self.opened
        return JobPlan(
            id=opened.id,
            flow=(opened.flow, opened.version),
            partition=opened.slice_of is not None,
            repeatable=opened.repeatable,
            priority=opened.priority,
            hash_key=opened.hash_key,
            task_bytes=opened.task_bytes,
            leaves=None if opened.leaves is None else tuple(opened.leaves),
            labels=frozenset(opened.requires) if opened.requires else _NO_LABELS,
            code=opened.own_code or None,
            depth=opened.depth,
            reader=self.client,
        )

    def add_log(self, worker: str, lines: Iterable[LogLine]) -> None:
        """Keep lines of a worker, or of the coordinator."""
        if self.log is None:
            self.log = JobLog()
        self.log.add(worker, lines)

    def batch_of(
        self, lease: Lease, epoch: int, now: float, keep_above: int | None = None
    ) -> messages.RunBatch:
        """Return the message that gives a worker the tasks of a lease."""
        opened = self.opened
        # Workers wait a little longer, so that the job ends with `JobTimeout`, and not with theirs.
        left_s = None if opened.timeout_s is None else self.until - now + SPARE_S
        return messages.RunBatch(
            epoch=epoch,
            lease=lease.number,
            flow=opened.flow,
            version=opened.version,
            start=lease.span[0],
            stop=lease.span[1],
            input=self.input.between(*lease.span),
            slice_of=opened.slice_of,
            others=opened.others,
            timeout_s=left_s,
            trace=opened.trace,
            trace_state=opened.trace_state,
            baggage=opened.baggage,
            context=opened.context,
            caller=opened.caller,
            plain=opened.plain,
            keep_above=keep_above,
            code=opened.code,
            protocol=messages.PROTOCOL,
            composition=opened.composition,
            requires=opened.requires,
            depth=opened.depth,
            hash_key=opened.hash_key,
            priority=opened.priority,
            job=opened.id,
            no_input=opened.no_input,
        )

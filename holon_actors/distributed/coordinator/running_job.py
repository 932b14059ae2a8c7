"""What a coordinator keeps in memory of a job while it runs: its input, log, times and clients.

The tasks of a job are numbered from 0. A *piece* is the input of consecutive tasks, as it came in
one message. A *batch* is a range of tasks, and an *assignment* is a batch while one worker has it.
A *durable* job is one that was submitted, and outlives its client.
"""

from bisect import bisect_right, insort
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from math import inf
from operator import attrgetter
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.distributed import messages
from holon_actors.distributed.reports import JobTrace, LogLine, WorkerShare
from holon_actors.distributed.scheduling import Assignment, JobPlan, JobTasks, Needs, Spans

_start = attrgetter("start")

# The log of a job is limited in lines and characters, as a Raft group stores it as one entry.
_LINES_MAX = 1_000
_TEXT_MAX = 200_000

# Workers get this much more time than the job has left. So a late job ends with `JobTimeout`, and
# not with the timeout of one of its tasks.
SPARE_S = 5.0
_NO_LABELS: frozenset[str] = frozenset()


@dataclass(slots=True, eq=False, repr=False)
class JobInput:
    """Input that is kept until its tasks are done."""

    _pieces: list[messages.AddInput] = field(default_factory=list)
    total: int | None = None  # the number of tasks, once it is known

    def add(self, piece: messages.AddInput) -> None:
        """Keep a piece. Pieces do not overlap."""
        if piece.value is not None:
            insort(self._pieces, piece, key=_start)
        if piece.complete:
            self.total = piece.stop

    def between(self, start: int, stop: int) -> list[messages.InputPiece]:
        """Return the input of some tasks."""
        pieces = []
        index = bisect_right(self._pieces, start, key=_start) - 1
        while start < stop:
            piece = self._pieces[index]
            end = min(stop, piece.stop)
            assert piece.value is not None
            pieces.append(messages.InputPiece(piece.value, start - piece.start, end - piece.start))
            start = end
            index += 1
        return pieces

    def drop(self, start: int, stop: int, done: Spans) -> None:
        """Forget pieces that nobody needs, as the tasks from `start` to `stop` are done now."""
        index = max(0, bisect_right(self._pieces, start, key=_start) - 1)
        while index < len(self._pieces) and self._pieces[index].start < stop:
            piece = self._pieces[index]
            if done.missing(piece.start, piece.stop):
                index += 1
            else:
                del self._pieces[index]

    def __iter__(self) -> Iterator[messages.AddInput]:
        return iter(self._pieces)


@dataclass(slots=True, eq=False, repr=False)
class JobLog:
    """The last lines that the tasks of a job have logged or printed."""

    lines: deque[LogLine] = field(default_factory=deque)
    count: int = 0  # the number of all lines so far, with those that were dropped
    _size: int = 0

    def add(self, worker: str, lines: Iterable[LogLine]) -> None:
        """Keep lines of a worker."""
        for line in lines:
            self.lines.append(LogLine(line.at, line.level, line.logger, line.text, worker))
            self.count += 1
            self._size += len(line.text)
        while len(self.lines) > _LINES_MAX or self._size > _TEXT_MAX:
            self._size -= len(self.lines.popleft().text)


def lines_from(first: int, lines: Iterable[LogLine], count: int) -> list[LogLine]:
    """Return the lines from number `first` on. `lines` are the last ones of `count`."""
    last_lines = list(lines)
    dropped = count - len(last_lines)
    return last_lines[max(0, first - dropped) :]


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
        earlier_tasks, earlier_s = self._shares.get(worker, (0, 0.0))
        self._shares[worker] = (earlier_tasks + tasks, earlier_s + took_s)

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
    # The job ends if this client is lost. A durable job has None here once it has all its input.
    client: ActorRef[Any] | None
    opened_at: float
    # The client that has opened the job, or None if another coordinator has accepted it.
    submitter: ActorRef[Any] | None = field(init=False)
    # Whether the job may run. A durable job may only once it is stored.
    is_accepted: bool = field(init=False)
    until: float = field(init=False)  # when the job times out
    input: JobInput = field(default_factory=JobInput)
    followers: list[ActorRef[Any]] = field(default_factory=list)  # the clients that get results
    told: int = 0  # how many tasks have results that were stored and sent to the followers
    times: JobTimes | None = None  # None until a worker has had a batch
    tasks: JobTasks | None = None  # None until the scheduler has the job
    log: JobLog | None = None
    code: str | None = None  # the code of the flows at the worker that had the last batch
    warning: str | None = None  # the last warning, which is not repeated
    slots: int = 0  # the slots of its workers, as last reported to its client
    # An ordered map that has failed ends with this, once the tasks before the failed one are done.
    failure: messages.JobEnded | None = None

    def __post_init__(self) -> None:
        opened = self.opened
        self.submitter = self.client
        self.is_accepted = not opened.durable
        self.until = inf if opened.timeout_s is None else self.opened_at + opened.timeout_s
        if self.client is not None and not opened.durable:
            self.followers.append(self.client)

    @property
    def needs(self) -> Needs:
        """What a worker must have to run the job. The scheduler must have the job."""
        assert self.tasks is not None
        return self.tasks.work.needs

    def plan(self) -> JobPlan:
        """Return what the scheduler needs to know."""
        opened = self.opened
        return JobPlan(
            id=opened.id,
            flow=(opened.flow, opened.version),
            partition=opened.slice_of is not None,
            slice_size=opened.slice_size,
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
        self, assignment: Assignment, epoch: int, now: float, keep_above: int | None = None
    ) -> messages.RunBatch:
        """Return the message that gives a worker the tasks of an assignment."""
        opened = self.opened
        start, stop = assignment.span
        left_s = None if opened.timeout_s is None else self.until - now + SPARE_S
        return messages.RunBatch(
            epoch=epoch,
            lease=assignment.number,
            flow=opened.flow,
            version=opened.version,
            start=start,
            stop=stop,
            input=self.input.between(start, stop),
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
            composition=opened.composition,
            requires=opened.requires,
            depth=opened.depth,
            hash_key=opened.hash_key,
            priority=opened.priority,
            job=opened.id,
            no_input=opened.no_input,
            run_key=opened.run_key,
            is_resumable=assignment.is_resumable,
        )

"""The tasks of one job: which of them wait, and which are done.

Tasks have numbers from 0. A map has one for each item, and several make a batch. Of a partition a
task is an element, and a batch is the slice that one call of the flow gets.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from math import ceil
from typing import TYPE_CHECKING

from holon_actors.distributed.scheduling.settings import SchedulingSettings
from holon_actors.distributed.scheduling.spans import ENDLESS, Span, Spans
from holon_actors.distributed.scheduling.worker import FlowKey, Lease

if TYPE_CHECKING:
    from holon_actors.distributed.scheduling.flow_work import FlowWork

Rank = tuple[int, int]  # priority and depth

_FIRST_SLICES = 32  # for each slot, until it is known how long an element takes
_SUSPECT_SHARE = 16  # of a batch, after a worker has died with it
_LAST_SHARE = 8  # of a usual batch: ever smaller ones would cost more than they spread
_PACE_WEIGHT = 0.3  # of the last batch


@dataclass(kw_only=True, slots=True)  # not frozen, as one is made for each job
class JobPlan:
    """What a scheduler needs to know of a job."""

    id: str
    flow: FlowKey
    count: int | None = None  # None: the end is not known yet
    partition: bool = False
    repeatable: bool = True  # False: no task may run twice
    priority: int = 0  # higher ones go first
    hash_key: str | None = None
    task_bytes: int = 0  # of input, about
    leaves: tuple[FlowKey, ...] | None = None  # see `Needs`
    labels: frozenset[str] = frozenset()
    code: str | None = None  # the fingerprints that its client has
    depth: int = 0  # of jobs whose tasks wait for it: deeper ones go first, so that those can end
    reader: Hashable = None  # the receiver of its results

    @property
    def rank(self) -> Rank:
        """Jobs with a higher one go first."""
        return self.priority, self.depth


class JobTasks:
    """The tasks of a job.

    Invariant: a task before `end` waits, is suspect, is out on a lease or is done. Only a copy is
    out twice.
    """

    __slots__ = (
        "code",
        "deaths",
        "done",
        "end",
        "held_from",
        "is_growing",
        "is_queued",
        "leases",
        "pace_s",
        "piece",
        "plan",
        "retried",
        "suspects",
        "task_bytes",
        "waiting",
        "work",
    )

    def __init__(self, plan: JobPlan, work: FlowWork) -> None:
        self.plan = plan
        self.work = work  # the workers that may run it
        self.code: str | None = None  # the fingerprints of the last worker that had tasks
        self.task_bytes = plan.task_bytes  # of an input or a result, the most that was seen
        self.piece = 1  # of a partition: tasks whose input is sent together
        self.waiting = Spans.of(0, plan.count) if plan.count else Spans()
        self.suspects = Spans()  # have to run alone, as the next death is the last
        self.done = Spans()
        self.end = ENDLESS  # tasks from here on are not needed
        self.held_from: int | None = None  # tasks from here on wait for the job's reader
        self.is_growing = False  # more input will come
        self.is_queued = False  # in a line
        self.leases: dict[int, Lease] = {}
        self.pace_s: float | None = None  # of a worker for one task
        self.retried = 0
        self.deaths = Deaths()

    @property
    def has_tasks(self) -> bool:
        """Whether any tasks wait or run."""
        return bool(self.waiting.count or self.suspects.count or self.leases)

    @property
    def is_held(self) -> bool:
        """Whether all tasks that wait have to wait for the job's reader."""
        return self.held_from is not None and not self.waiting.common(0, self.held_from)

    def take(self, slots: int, settings: SchedulingSettings) -> Span:
        """Remove a batch from those that wait. `slots` is the number of calls that all workers
        together run at a time.
        """
        if self.waiting.count == 1:
            return self.waiting.take(1)
        start, stop = self.waiting.take(self._size(max(1, slots), settings))
        if stop - start >= self.piece > 1:
            whole = stop - stop % self.piece
            self.waiting.add(whole, stop)
            stop = whole
        if not self.retried:
            return start, stop
        deaths, end = self.deaths.at(start)
        most = max(1, (stop - start) // _SUSPECT_SHARE) if deaths else stop - start
        kept = min(stop, end, start + most)
        self.waiting.add(kept, stop)
        return start, kept

    def _size(self, slots: int, settings: SchedulingSettings) -> int:
        waiting = self.waiting.count
        if self.pace_s is None and self.plan.partition:
            return self._within_bytes(waiting // (_FIRST_SLICES * slots), settings)
        # Batches shrink towards the end, so that all workers end at the same time.
        share = ceil(waiting / (slots if self.is_growing else 2 * slots))
        usual = self.usual_size(settings)
        # At least a piece, unless it takes long: its input would go to several workers.
        return min(max(share, usual // _LAST_SHARE, self.piece), usual)

    def usual_size(self, settings: SchedulingSettings) -> int:
        """Return how many tasks make a batch, if there are enough."""
        if self.pace_s is None:
            return 1
        seconds = settings.slice if self.plan.partition else settings.batch
        size = int(seconds / max(self.pace_s, 1e-9))
        if not self.plan.partition:
            size = min(size, settings.batch_max)
        return self._within_bytes(size, settings)

    def _within_bytes(self, size: int, settings: SchedulingSettings) -> int:
        if self.task_bytes:
            size = min(size, settings.batch_bytes_max // self.task_bytes)
        return max(1, size)

    def note_pace(self, tasks: int, took_s: float) -> None:
        """Learn how long a task takes. It is measured where it ran."""
        pace_s = took_s / tasks
        if self.pace_s is None:
            self.pace_s = pace_s
        else:
            self.pace_s += _PACE_WEIGHT * (pace_s - self.pace_s)

    def finish(self, start: int, stop: int, threshold: int) -> list[Span]:
        """Record that tasks have results. Returns those that count, as they had none before.

        A slice has one result for all its elements. If other slices have done some of them, as
        after the loss of a copy, it does not count, and the rest waits again.
        """
        if self.plan.partition and self.done.missing(start, stop) != [(start, stop)]:
            self.put_back(start, stop, threshold)
            return []
        self.waiting.remove(start, stop)  # if its copy was lost meanwhile
        self.suspects.remove(start, stop)
        return self.done.add(start, stop)

    def put_back(self, start: int, stop: int, threshold: int) -> list[Span]:
        """Let tasks wait again that are not done. Returns those that have ended `threshold`
        workers, and are not retried.
        """
        poison = []
        for missing in self.done.missing(start, min(stop, self.end)):
            for span, deaths in self.deaths.parts(*missing):
                if deaths < threshold - 1:
                    self.waiting.add(*span)
                    continue
                self.waiting.remove(*span)  # a copy may have put it there
                if deaths == threshold - 1:
                    self.suspects.add(*span)
                else:
                    self.suspects.remove(*span)
                    poison.append(span)
        return poison

    def note_death(self, start: int, stop: int) -> None:
        """Count a worker that died while it had these tasks."""
        for missing in self.done.missing(start, stop):
            self.retried += missing[1] - missing[0]
            self.deaths.note(*missing)


class Deaths:
    """Counts by task. All tasks that a worker had when it died are counted, as nobody knows which
    of them it was.
    """

    __slots__ = ("_above",)

    def __init__(self) -> None:
        self._above: tuple[Spans, ...] = ()  # at index k: the tasks that ended more than k workers

    def note(self, start: int, stop: int) -> None:
        """Count a death for each of these tasks."""
        left = [(start, stop)]
        for known in self._above:
            again = [span for each in left for span in known.common(*each)]
            for each in left:
                known.add(*each)
            left = again
        if left:
            self._above = (*self._above, Spans(left))

    def at(self, task: int) -> tuple[int, int]:
        """Return the count of a task, and the next task that may have another one."""
        _, end = no_deaths = 0, ENDLESS
        for count, known in enumerate(self._above):
            is_in, until = known.run_at(task)
            end = min(end, until)
            if not is_in:
                return count, end
        return (len(self._above), end) if self._above else no_deaths

    def parts(self, start: int, stop: int) -> list[tuple[Span, int]]:
        """Return a span in parts, each with the count of its tasks."""
        parts = []
        while start < stop:
            count, end = self.at(start)
            end = min(end, stop)
            parts.append(((start, end), count))
            start = end
        return parts

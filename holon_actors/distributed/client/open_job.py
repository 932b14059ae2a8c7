"""A job as its client sees it: the input that was sent, and the results that have arrived.

The tasks of a job are numbered from 0, and a range of them is `start` up to, but without, `stop`. A
*piece* is the input of such a range, and a *part* is its results. The client's actor records what
arrives and sets `OpenedJob.changed`, which wakes the user's tasks.

A *durable* job is one from `submit`, which the coordinators store. A *slice* is a range of the
elements of a partitioned argument: each element counts as a task, but the slice has one result.
"""

import asyncio
from collections.abc import Callable
from contextvars import copy_context
from dataclasses import dataclass
from typing import Any

from holon_actors.actors.remote.error_codec import rebuild
from holon_actors.distributed.client.reducers import Reduce
from holon_actors.distributed.messages import AddInput, JobEnded, OpenJob, Results
from holon_actors.distributed.packed import Packed, pack, pack_or_pickle, size_of, unpack
from holon_actors.distributed.scheduling import Spans
from holon_actors.distributed.slices import sliced
from holon_actors.jobs import JobCancelled
from holon_actors.util.failed_task import FailedTask, set_failed_task
from holon_actors.util.user_errors import add_note


@dataclass(frozen=True, slots=True)
class AtWorker:
    """Stands for a result that its worker keeps until the client fetches it."""

    start: int
    stop: int


class OpenedJob:
    """The client's end of a job.

    It keeps input until its results are there, for another coordinator if this one dies.
    """

    def __init__(self, opened: OpenJob, reduce: Reduce | None = None) -> None:
        # The message that opens the job, with its id and options.
        self.opened = opened
        self.reduce = reduce  # Combines the results of slices.
        self.served: Any = None  # The flow, function or name that this client has submitted.
        self.caller_context = copy_context()
        self.changed = asyncio.Event()

        self.may_have_run = False  # The job was sent to a coordinator.
        self.was_opened = False  # A coordinator has accepted the job.
        self.is_accepted = False  # Like `was_opened`, but also true once the job has ended.
        self.is_confirmed = False  # `opened` is what the coordinator has stored for this id.
        self.is_cancelled = False  # This client has cancelled; the coordinator may not know yet.
        self.ended: JobEnded | None = None
        self.deadline: float | None = None  # When the client stops waiting, by its loop's clock.

        self.sent = 0  # The number of tasks whose input was sent.
        self.sent_bytes = 0
        self.total: int | None = None  # The number of all tasks, once that is known.
        self.input_bytes = 0  # The size of the pieces that still lack results.
        self._input: dict[int, AddInput] = {}  # Those pieces, by their first task.
        # How many tasks the coordinator wants input for, so that no worker has to wait.
        self.wanted = 0
        self.slots: int | None = None  # How many slots can run the job, once it is accepted.
        # The first task that the coordinator was told not to start yet, because too many results
        # are unread. None if no task is held back.
        self.held_from: int | None = None

        self.received = Spans()  # The tasks whose results have arrived.
        self.result_bytes = 0
        self.results: dict[int, tuple[int, Any]] = {}  # Maps `start` to `(stop, part)`.
        # A map sets this, to be called with the start, stop and bytes of each new part.
        self.on_part: Callable[[int, int, int], None] | None = None

    def pack_input(self, value: Any, *, any_class: bool) -> Packed:
        """Encode input for this job's workers. Raises `CodecError`. For `any_class`, see `pack`."""
        if self.opened.may_pickle:
            return pack_or_pickle(value)
        return pack(value, any_class=any_class)

    def input_of(self, value: Packed | None, count: int, *, complete: bool) -> AddInput:
        """Return the message with the input of the next tasks."""
        start = self.sent
        self.sent += count
        if complete:
            self.total = self.sent
        piece = AddInput(self.opened.id, start, self.sent, value, complete)
        self._input[start] = piece
        if value is not None:
            size = size_of(value)
            self.input_bytes += size
            self.sent_bytes += size
        return piece

    def unfinished_input(self) -> list[AddInput]:
        """Return what another coordinator needs to finish the job."""
        pieces: list[AddInput] = []
        for piece in self._input.values():
            pieces += self._unfinished(piece)
        return pieces

    def _unfinished(self, piece: AddInput) -> list[AddInput]:
        """Cut a piece down to the ranges of tasks that have no result."""
        missing = self.received.missing(piece.start, piece.stop)
        if piece.value is None or missing == [(piece.start, piece.stop)]:
            return [piece]
        data = unpack(piece.value)
        remainders = []
        for start, stop in missing:
            inputs = sliced(data, start - piece.start, stop - piece.start)
            value = self.pack_input(inputs, any_class=True)
            remainders.append(AddInput(piece.job, start, stop, value))
        if piece.complete:
            remainders.append(AddInput(piece.job, piece.stop, piece.stop, complete=True))
        return remainders

    def take_back(self, piece: AddInput) -> None:
        """Forget the last input, which could not be sent."""
        assert piece.value is not None
        del self._input[piece.start]
        self.sent = piece.start
        self.total = None
        self.input_bytes -= size_of(piece.value)

    def on_results(self, message: Results) -> None:
        """Store results, except for tasks that have a result already."""
        value: Any = None
        size = 0
        if message.results is not None:
            value = unpack(message.results)
            size = size_of(message.results)
            self.result_bytes += size
        is_slice = self.opened.slice_of is not None
        for start, stop in message.fresh:
            for first, last in self.received.add(start, stop):
                part: Any = AtWorker(message.start, message.stop)
                if not message.is_kept:
                    part = value
                    if not is_slice:  # A slice has one result for all its tasks.
                        part = value[first - message.start : last - message.start]
                self.results[first] = (last, part)
                self._forget_input(first, last)
                if self.on_part is not None:
                    self.on_part(first, last, size)
        self.wanted = message.wanted or self.wanted
        self.slots = message.slots or self.slots
        self.changed.set()

    def _forget_input(self, start: int, stop: int) -> None:
        """Drop the pieces that overlap this range of tasks and now have all their results."""
        for first, piece in list(self._input.items()):
            if first >= stop:
                break
            if piece.stop > start and not self.received.missing(first, piece.stop):
                if piece.value is not None:
                    self.input_bytes -= size_of(piece.value)
                del self._input[first]
                if piece.complete:  # A new leader still has to learn where the input ends.
                    self._input[piece.stop] = AddInput(
                        piece.job, piece.stop, piece.stop, None, True
                    )

    def start_over(self) -> None:
        """Forget the results of a durable job that runs again because results were lost."""
        self.received = Spans()
        self.results = {}
        self.ended = None

    def on_ended(self, message: JobEnded) -> None:
        """Record that there will be no more results."""
        self.ended = message
        self._input = {}
        if message.status == "done":
            self.total = message.total
        self.is_accepted = True
        self.changed.set()

    @property
    def is_over(self) -> bool:
        """Whether no more results will come.

        For a job that is not durable the client counts the results itself, because a coordinator
        that has taken over the job knows only the tasks that were left.
        """
        has_all = self.total is not None and self.received.count == self.total
        if self.ended is not None:
            return True
        return has_all and not self.opened.durable

    def check(self) -> None:
        """Raise the error of the job, if it has failed."""
        ended = self.ended
        if ended is None or ended.status == "done":
            return
        if ended.error is None:
            raise JobCancelled(f"job {self.opened.id!r} of flow {self.opened.flow!r} was cancelled")
        error = rebuild(ended.error)
        if ended.task is not None:
            set_failed_task(error, FailedTask(ended.task, self.opened.flow, ended.worker))
            if self.opened.slice_of:
                # An error such as that of an invalid row counts from the start of the slice.
                add_note(error, f"the slice starts at element {ended.task:,}")
        raise error

"""A job as its client sees it: input that was sent, and results that have come."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from holon_actors.actors.remote.error_codec import rebuild
from holon_actors.distributed.client.reducers import Reduce
from holon_actors.distributed.messages import AddInput, JobEnded, OpenJob, Results
from holon_actors.distributed.packed import Packed, pack, size_of, unpack
from holon_actors.distributed.scheduling import Spans
from holon_actors.distributed.slices import sliced
from holon_actors.jobs import JobCancelled
from holon_actors.util.failed_task import FailedTask, set_failed_task


@dataclass(frozen=True, slots=True)
class AtWorker:
    """Stands for a result that is read once it is needed."""

    start: int
    stop: int


class OpenedJob:
    """The client's end of a job.

    It keeps input until its results are there, for another coordinator if this one dies.
    """

    def __init__(self, opened: OpenJob, reduce: Reduce | None = None) -> None:
        self.opened = opened
        self.reduce = reduce  # joins the results of slices
        self.is_accepted = False  # or it has ended
        self.was_opened = False  # a coordinator has accepted it
        self.is_confirmed = False  # `opened` is what the coordinator has stored for this id
        self.changed = asyncio.Event()
        self.sent = 0  # tasks whose input is on its way or there
        self.sent_bytes = 0  # of their input
        self.total: int | None = None
        self.wanted = 0
        self.slots: int | None = None  # of its workers, once the coordinator has accepted it
        self.input_bytes = 0  # of what has no result yet
        self.result_bytes = 0  # of all that have come
        self.received = Spans()
        self.results: dict[int, tuple[int, Any]] = {}  # by first task: the next task, and results
        self.on_part: Callable[[int, int, int], None] | None = None  # its tasks, and its bytes
        self.held_from: int | None = None  # as sent with `HoldJob`
        self.ended: JobEnded | None = None
        self.is_cancelled = False  # here; the coordinator may not know yet
        self.may_run = False  # a coordinator has had it
        self.until: float | None = None  # when the client waits no longer, by its event loop
        self._input: dict[int, AddInput] = {}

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
        return [part for piece in self._input.values() for part in self._unfinished(piece)]

    def _unfinished(self, piece: AddInput) -> list[AddInput]:
        missing = self.received.missing(piece.start, piece.stop)
        if piece.value is None or missing == [(piece.start, piece.stop)]:
            return [piece]
        data = unpack(piece.value)
        at = piece.start
        parts = [
            AddInput(
                piece.job, first, last, pack(sliced(data, first - at, last - at), any_class=True)
            )
            for first, last in missing
        ]
        if piece.complete:
            parts.append(AddInput(piece.job, piece.stop, piece.stop, complete=True))
        return parts

    def take_back(self, piece: AddInput) -> None:
        """Forget the last input, which could not be sent."""
        assert piece.value is not None
        del self._input[piece.start]
        self.sent, self.total = piece.start, None
        self.input_bytes -= size_of(piece.value)

    def on_results(self, message: Results) -> None:
        """Take in results. Those that are there already are left out."""
        value: Any = None
        size = 0
        if message.results is not None:
            value, size = unpack(message.results), size_of(message.results)
            self.result_bytes += size
        is_slice = self.opened.slice_of is not None
        for start, stop in message.fresh:
            for first, last in self.received.add(start, stop):
                part: Any = AtWorker(message.start, message.stop)
                if not message.is_kept:
                    part = (
                        value if is_slice else value[first - message.start : last - message.start]
                    )
                self.results[first] = (last, part)
                self._forget_input(first, last)
                if self.on_part is not None:
                    self.on_part(first, last, size)
        self.wanted = message.wanted or self.wanted
        self.slots = message.slots or self.slots
        self.changed.set()

    def _forget_input(self, start: int, stop: int) -> None:
        for first, piece in list(self._input.items()):
            if first >= stop:
                break
            if piece.stop > start and not self.received.missing(first, piece.stop):
                if piece.value is not None:
                    self.input_bytes -= size_of(piece.value)
                del self._input[first]
                if piece.complete:  # the next coordinator still has to know the end
                    self._input[piece.stop] = AddInput(
                        piece.job, piece.stop, piece.stop, None, True
                    )

    def start_over(self) -> None:
        """Forget the results of a durable job: it runs again, as some were lost."""
        self.received = Spans()
        self.results = {}
        self.ended = None

    def on_ended(self, message: JobEnded) -> None:
        """Take in that there will be no more results."""
        self.ended = message
        self._input = {}
        if message.status == "done":
            self.total = message.total
        self.is_accepted = True
        self.changed.set()

    @property
    def is_over(self) -> bool:
        """Whether no more results will come. A coordinator that took over a job that ends with its
        client knows only the tasks that were left.
        """
        has_all = self.total is not None and self.received.count == self.total
        return self.ended is not None or (has_all and not self.opened.durable)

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
        raise error

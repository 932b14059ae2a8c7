"""Runs the batches that coordinators send to a worker."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from holon_transports import CodecError

from holon_actors.actors.remote.error_codec import describe
from holon_actors.distributed.messages import BatchCrashed, BatchDone, BatchRefused, RunBatch
from holon_actors.distributed.packed import Packed, pack, pack_parts, unpack
from holon_actors.distributed.slices import join_neighbours
from holon_actors.distributed.worker.task_log import TaskLog
from holon_actors.flows.inputs import parameters_of
from holon_actors.mesh.plain_results import without_classes
from holon_actors.runtime import CpuTimeExceeded, Execution, MemoryLimitExceeded, WorkerCrashed
from holon_actors.serving import Answer, Batch, Call, Code, FlowNotServed, FlowServer, Part
from holon_actors.trace_context import TraceContext

__all__ = ["BatchAnswer", "BatchRunner"]

# Limits of an execution. Several tasks may have reached them together, and one of them alone not.
_OF_EXECUTIONS = (MemoryLimitExceeded, CpuTimeExceeded)

BatchAnswer = BatchDone | BatchRefused | BatchCrashed


class BatchRunner:
    """Runs one batch, and sends what becomes of it.

    A batch whose tasks take longer than expected runs in parts, so that its first results do not
    wait for the last. A slice of much data runs in the parts in which it came, which saves a copy.
    """

    def __init__(
        self,
        server: FlowServer,
        message: RunBatch,
        clock: Callable[[], float],
        send: Callable[[BatchAnswer], None],
        log: TaskLog,
    ) -> None:
        self._server = server
        self._message = message
        self._clock = clock
        self._send = send
        self._log = log
        self._items: list[Any] = []
        self._slices: list[Any] = []  # that have not run
        self._slice_stop = message.start  # the end of the one that runs
        self._next = message.start  # the first task that has no result
        self._began = clock()
        self._called_at = self._began
        self._waited_s = 0.0  # for a slot, a thread or the event loop
        self._one_by_one = server.retries
        self._batch: Batch | None = None
        self._execution: Execution[Any] | None = None

    def begin(self) -> None:
        """Run the batch."""
        self._waited_s = self._clock() - self._began
        message = self._message
        try:
            parts = [unpack(each.value)[each.first : each.last] for each in message.input]
            if message.slice_of is not None:
                self._slices = join_neighbours(parts)
                self._run_slice(message.slice_of)
                return
        except CodecError as error:
            self._done(message.start, None, error)
            return
        self._items = parts[0] if len(parts) == 1 else [item for part in parts for item in part]
        self._run_rest()

    def _run_slice(self, parameter: str) -> None:
        data = self._slices.pop(0)
        self._slice_stop = self._next + len(data) if self._slices else self._message.stop
        self._call(self._input_of_slice(parameter, data))

    def _input_of_slice(self, parameter: str, data: Any) -> Any:
        """Return the input of the flow. If it has several parameters, the slice goes by name."""
        message = self._message
        others = {} if message.others is None else unpack(message.others)
        return {**others, parameter: data} if others or self._takes_several() else data

    def _takes_several(self) -> bool:
        try:
            served = self._server.catalog.find(self._message.flow, self._message.version)
        except FlowNotServed:
            return False  # the call will be refused
        return parameters_of(served.flow.signature).shape == "many"

    def _run_rest(self) -> None:
        first = self._next - self._message.start
        items = self._items[first : first + 1] if self._one_by_one else self._items[first:]
        self._batch = Batch(items, self._clock, raises=self._server.retries)
        self._called_at = self._clock()
        self._call(self._batch)

    def _call(self, value: Any) -> None:
        message = self._message
        call = Call(
            flow=message.flow,
            version=message.version,
            input=value,
            timeout=message.timeout_s,
            each=message.slice_of is None,
            trace=TraceContext.parse(message.trace, message.trace_state, message.baggage),
            context=message.context or {},
            caller=message.caller,
        )
        with self._log.active():
            self._execution = self._server.begin(call, self._end)

    def cancel(self) -> None:
        """Stop, as nobody needs the results."""
        if self._batch is not None:
            self._batch.stopped = True
        if self._execution is not None:
            self._execution.cancel()

    def _end(self, answer: Answer) -> None:
        value = _plain(answer.value) if self._message.plain else answer.value
        match answer.code:
            case Code.OK if isinstance(value, Part):
                self._end_part(value)
            case Code.OK:
                self._done_slice(value)
            case Code.OVERLOADED | Code.DRAINING | Code.NOT_FOUND:
                retry_s = answer.retry_after or 0.0
                self._send(BatchRefused(self._message.lease, str(answer.error), retry_s))
            case Code.CANCELLED:  # by a drain that took too long
                self._send(BatchCrashed(self._message.lease, "the worker has cancelled the task"))
            case _ if isinstance(answer.error, WorkerCrashed):
                self._send(BatchCrashed(self._message.lease, str(answer.error)))
            case _ if isinstance(answer.error, _OF_EXECUTIONS) and self._may_split():
                self._one_by_one = True
                self._run_rest()
            case _:
                assert answer.error is not None
                self._done(self._next, None, answer.error)

    def _may_split(self) -> bool:
        """Return whether the tasks that ran together may run again, one at a time."""
        if self._batch is None or len(self._batch.inputs) == 1:
            return False
        served = self._server.catalog.find(self._message.flow, self._message.version)
        return not served.flow.meta.at_most_once

    def _done_slice(self, result: Any) -> None:
        try:
            self._done(self._slice_stop, pack(result), None)
        except CodecError as error:
            self._done(self._next, None, error)
            return
        if self._slices:
            assert self._message.slice_of is not None
            self._next = self._slice_stop
            self._run_slice(self._message.slice_of)

    def _end_part(self, part: Part) -> None:
        """Send results, in several messages if they are large."""
        error, left = part.error, len(part.results)
        if part.seconds is not None and not self._one_by_one:
            self._waited_s += max(0.0, self._clock() - self._called_at - part.seconds)
        try:
            for packed, count in pack_parts(part.results):
                left -= count
                self._done(self._next + count, packed, None if left else error)
                self._next += count
        except CodecError as unsendable:
            self._done(self._next, None, unsendable)
            return
        if error is not None and not part.results:
            self._done(self._next, None, error)
        elif error is None and self._next < self._message.stop:
            self._run_rest()

    def _done(self, stop: int, results: Packed | None, error: BaseException | None) -> None:
        is_last = stop == self._message.stop or error is not None
        took_s = self._clock() - self._began if is_last else None
        described = None if error is None else describe(error)
        lines = self._log.take()
        facts = self._message.lease, self._next, stop, results, described, took_s, lines
        self._send(BatchDone(*facts, waited_s=self._waited_s))


def _plain(value: Any) -> Any:
    """Return results without the classes of their flow."""
    if isinstance(value, Part):
        return replace(value, results=without_classes(value.results))
    return without_classes(value)

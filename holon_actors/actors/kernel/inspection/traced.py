"""Traces of messages: a span for each handler, with the trace of the message's sender.

While tracing is off, nothing here is used. `actors.tracing` starts them: then the cells of the
users' actors get a subclass whose `tell` looks for a trace in the context of the caller. The
envelope of a message in a trace has the trace as a fourth part. `handling.deliver` passes it to
`handle`. Other messages pay for one look at a context variable.

The dispatcher (`observed`) starts a trace with a message now and then.
Actors on threads are in `_traced_threads`. Those in processes are in `actors.tracing`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Generator
from functools import partial
from typing import Any, ClassVar, TypeVar

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.cell_base import first_queue, refuse, spill
from holon_actors.actors.kernel.cells.flags import BATCH
from holon_actors.actors.kernel.cells.handling import call_handler, open_item
from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.cells.thread_cell import ThreadCell, _ThreadWork
from holon_actors.actors.kernel.lifecycle.termination import reject_late
from holon_actors.actors.kernel.mailbox import Envelope, is_marker, is_pooled, is_traced, opened
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.telemetry.tracer import Tracer, current_tracer
from holon_actors.trace_context import TraceContext, current_trace

T = TypeVar("T")

_LABELS_MAX = 10_000

# To look up the method each time would take four times as long as to call it.
_trace_here = current_trace.get
_set_trace = current_trace.set


class TracedCell(Cell):
    """A cell whose messages may belong to a trace. A plain one turns into it and back, so it has no
    fields.
    """

    __slots__ = ()

    runs_on_loop: ClassVar[bool] = True  # the dispatcher starts its traces

    def tell(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        if _trace_here() is not None:
            self._post((message, sender, None))
            return
        # A copy of `Cell.tell`, as a call would cost more than the rest.
        if sender is None and type(message) is not tuple and message is not None:
            item = message
        else:
            item = (message, sender, None)
        queue = self._queue
        if queue is None:
            queue = first_queue(self, item)
            if queue is None:
                return
        rejected = queue.append(item)
        if rejected is not None:
            refuse(self, rejected)
        if self._queue is not queue:
            reject_late(self, queue)
        elif not self._scheduled:
            self._scheduled = True
            dispatcher = self._dispatcher
            dispatcher.ready.append(self)
            if not dispatcher.awake:
                dispatcher.wake()

    def _post(self, envelope: Envelope) -> None:
        trace = current_trace.get()
        if trace is not None and trace.sampled and not is_pooled(envelope) and self._has_queue():
            envelope = (*envelope, trace)  # type: ignore[assignment]  # see the module
        super()._post(envelope)

    def _envelope(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        trace = current_trace.get()
        if trace is None or not trace.sampled:
            return message, sender, None
        return message, sender, None, trace

    def run_traced(self, envelope: Envelope, tracer: Tracer) -> bool:
        """Put an ask that could be handled at once into the mailbox, if it belongs to a trace or
        starts one. Returns whether it was.
        """
        trace = current_trace.get()
        if trace is None:
            tracer.left -= 1
            if tracer.left >= 0:
                return False
            trace = tracer.begin()
            if trace is None:
                return False
            trace.span_id = ""  # no span is above that of the message
        if not trace.sampled or not self._has_queue():
            return False
        super()._post((*envelope, trace))  # type: ignore[arg-type]  # see the module
        return True

    def start_traces(self, tracer: Tracer) -> int:
        """Handle the next messages, and let a trace start with each that is in none, as long as the
        tracer wants more. Returns how many it were. Called ahead of a turn, which does the rest.
        """
        for count in range(BATCH):
            if tracer.left > 0 or self._flags or not self._has_queue() or not self._queue:
                return count
            item: Any = self._queue.popleft()
            if is_marker(item):
                self._queue.extendleft((item,))
                return count
            envelope = open_item(self, item)
            if envelope is None:
                continue
            tracer.left -= 1
            self._processed += 1
            if is_traced(item):
                handle(self, envelope, item[3])
            else:
                _handle(self, envelope, tracer, tracer.begin(), "")
        return BATCH

    def traced(self, awaitable: Awaitable[T], tracer: Tracer) -> Awaitable[T]:
        """Return what a handler waits for, in a trace that starts with its message if it is time
        for one. For the messages that the task of a waiting handler takes without a turn.
        """
        if type(awaitable) is _Wait:
            return awaitable
        tracer.left -= 1
        if tracer.left >= 0:
            return awaitable
        message_type = type(opened(self._current)[0])
        started = tracer.begin()
        if started is None:
            return awaitable
        return _Wait(self, message_type, tracer, started, "", self._started_at, awaitable)

    def _has_queue(self) -> bool:
        """Make the queue, as an actor's very first message has no place for a trace. Returns False
        if the actor has ended.
        """
        if self._queue is None:
            with self._dispatcher.lock:
                if self._state is State.STOPPED:
                    return False
                spill(self)
        return True


def handle(cell: Cell, envelope: Envelope, above: TraceContext) -> bool:
    """Handle a message that belongs to a trace, and record its span. See `handling.deliver`."""
    cell._current = envelope
    tracer = cell.system._tracer
    if tracer is None or not tracer.admits(above):  # or traces have ended since it was sent
        return call_handler(cell, envelope)
    return _handle(cell, envelope, tracer, above.child(tracer.rng), above.span_id)


def _handle(
    cell: Cell, envelope: Envelope, tracer: Tracer, own: TraceContext | None, parent_id: str
) -> bool:
    """Handle a message as the span `own`, if there is one."""
    handler = None if own is None else partial(_traced, cell, tracer, own, parent_id)
    return call_handler(cell, envelope, handler)


def _traced(
    cell: Cell, tracer: Tracer, own: TraceContext, parent_id: str, message: Any, sender: Any
) -> Any:
    """Call the handler within a trace, and return what it returns."""
    started = tracer.clock()
    before = _trace_here()
    _set_trace(own)
    try:
        result = cell.handler()(message, sender)
    except BaseException as error:
        record_message(cell, type(message), tracer, own, parent_id, started, error)
        raise
    finally:
        _set_trace(before)
    if result is not None and hasattr(result, "__await__"):
        return _Wait(cell, type(message), tracer, own, parent_id, started, result)
    record_message(cell, type(message), tracer, own, parent_id, started, None)
    return result


class _Wait:
    """What a handler waits for within a trace."""

    __slots__ = ("_awaitable", "_own", "_span")

    def __init__(
        self,
        cell: Cell,
        message_type: type,
        tracer: Tracer,
        own: TraceContext,
        parent_id: str,
        started: float,
        awaitable: Awaitable[Any],
    ) -> None:
        self._span = cell, message_type, tracer, own, parent_id, started
        self._own = own
        self._awaitable = awaitable

    def __await__(self) -> Generator[Any, Any, Any]:
        return self._finish().__await__()

    async def _finish(self) -> Any:
        """Wait, in a task that also handles messages of other traces."""
        before = _trace_here()
        _set_trace(self._own)
        error: BaseException | None = None
        try:
            return await self._awaitable
        except BaseException as raised:
            error = raised
            raise
        finally:
            _set_trace(before)
            record_message(*self._span, error)


def record_message(
    cell: Cell,
    message_type: type,
    tracer: Tracer,
    own: TraceContext,
    parent_id: str,
    started: float,
    error: BaseException | None,
) -> None:
    """Record the span of a message that was handled."""
    key = cell._uid, message_type
    labels = tracer.labels.get(key)
    if labels is None:
        if len(tracer.labels) >= _LABELS_MAX:
            tracer.labels.clear()
        kind = getattr(cell, "_kind", cell._cls.__name__)  # a process actor has a proxy here
        title = f"{kind} {message_type.__name__}"
        labels = tracer.labels[key] = title, {"actor": cell.path}
    tracer.record(own, parent_id, labels[0], "message", started, error, labels[1])


class TracedThreadCell(TracedCell, ThreadCell):
    """The cell of an actor on a thread whose messages may belong to a trace. It has no fields."""

    __slots__ = ()

    runs_on_loop = False

    def _handle(self, item: Any, running: _ThreadWork) -> tuple[Any, Any] | None:
        """Handle a message in the thread. Of a handler that waits, the span ends where the event
        loop takes over.
        """
        tracer = self.system._tracer
        envelope = opened(item)
        above = item[3] if is_traced(item) else None
        own = None if tracer is None else _own_span(tracer, above)
        if tracer is None or own is None:
            return super()._handle(envelope, running)
        started = tracer.clock()
        tokens = current_trace.set(own), current_tracer.set(tracer)
        try:
            outcome = super()._handle(envelope, running)
        finally:
            current_trace.reset(tokens[0])
            current_tracer.reset(tokens[1])
        error = outcome[1] if outcome and isinstance(outcome[1], BaseException) else None
        parent_id = "" if above is None else above.span_id
        record_message(self, type(envelope[0]), tracer, own, parent_id, started, error)
        return outcome


def _own_span(tracer: Tracer, above: TraceContext | None) -> TraceContext | None:
    """Return the span of a message, or None if it is not recorded."""
    if above is not None:
        return above.child(tracer.rng) if tracer.admits(above) else None
    tracer.left -= 1
    return tracer.begin() if tracer.left < 0 else None

"""Records the messages that some actors handle and send, for `holon trace`.

Whenever an actor is built, the kernel calls the functions in `SystemBase._instruments` with the
actor's *cell*, its object for that actor. `ActiveTraces` uses that hook to become the observer of
the actors that a trace covers, until the trace ends. An *observer* is called in place of the
handler, and calls the handler itself: see `kernel.cells.behaviours`. The records wait in a
`TraceBuffer` for the client.

Other actors pay nothing for a message. An actor on a thread records from its thread, under a lock.
"""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.admin._plain import in_words
from holon_actors.actors.admin._trace_buffer import TraceBuffer
from holon_actors.actors.admin.messages import TraceRecord
from holon_actors.actors.kernel.cells.behaviours import Handler
from holon_actors.actors.kernel.cells.calls import Call
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.events import DeadLetter, Subscription
from holon_actors.actors.kernel.inspection.backlog import walk
from holon_actors.actors.kernel.mailbox import opened
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Signal

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


class ActiveTraces:
    """The active traces of a system."""

    def __init__(self, system: ActorSystem) -> None:
        self._system = system
        self._cells: dict[Cell, None] = {}  # The traced actors. Some may have ended since.
        self._lock = threading.Lock()
        self._dead_letter_subscription: Subscription | None = None
        self.traces: tuple[TraceBuffer, ...] = ()

    @property
    def actors(self) -> int:
        """The number of traced actors."""
        for cell in [cell for cell in self._cells if cell.state is State.STOPPED]:
            del self._cells[cell]
        return len(self._cells)

    def begin(self, trace: TraceBuffer, tops: list[Cell]) -> None:
        """Trace `tops`, all actors below them, and actors spawned later under the trace's path."""
        self.traces = (*self.traces, trace)
        if len(self.traces) == 1:
            self._system._instruments = (*self._system._instruments, self._attach)
            self._dead_letter_subscription = self._system.events.subscribe(
                DeadLetter, self._on_dead_letter
            )
        for top in tops:
            for cell in walk(top):
                self._attach(cell)

    def end(self, trace: TraceBuffer) -> None:
        """End a trace, and restore the actors that no other trace covers."""
        self.traces = tuple(other for other in self.traces if other is not trace)
        with self._lock:
            for cell in [cell for cell in self._cells if not self._covers(cell)]:
                del self._cells[cell]
                cell.observe(None)
        if not self.traces and self._dead_letter_subscription is not None:
            self._system._instruments = tuple(
                instrument for instrument in self._system._instruments if instrument != self._attach
            )
            self._dead_letter_subscription.cancel()
            self._dead_letter_subscription = None

    def read(self, trace: TraceBuffer) -> Any:
        """Return the unread records of a trace as a `TraceBatch`."""
        with self._lock:
            batch = trace.read(self._system.clock(), self.actors)
            paths = [cell.path for cell in self._cells if cell.has_children_elsewhere]
        return replace(batch, untraced=[path for path in paths if trace.covers(path)])

    def _covers(self, cell: Cell) -> bool:
        path = cell.path
        return any(trace.covers(path) for trace in self.traces)

    def _attach(self, cell: Cell) -> None:
        """Start observing an actor, if it has an instance and a trace covers it."""
        with self._lock:
            if cell.instance is not None and self._covers(cell):
                self._cells[cell] = None
                cell.observe(self)

    def handle(self, cell: Cell, handler: Handler, message: Any, sender: Any) -> Any:
        """Call the handler of a traced actor, and record the outcome."""
        clock = cell.system.clock
        started = clock()
        reply = None if cell.current_item is None else opened(cell.current_item)[2]
        if isinstance(message, Signal):
            verb = "signal"
        elif reply is not None:
            verb = "ask"
        else:
            verb = "tell"

        def done(result: Any, error: BaseException | None = None) -> None:
            outcome = "handled"
            if error is not None:
                outcome = f"failed {type(error).__name__}"
            elif verb == "ask" and not cell.has_replied and not isinstance(result, Call):
                outcome = f"answered {in_words(result)}"
            self.note(sender, cell, verb, message, outcome, clock() - started)

        try:
            result = handler(message, sender)
        except BaseException as error:
            done(None, error)
            raise
        if result is not None and hasattr(result, "__await__"):
            return _finish(result, done)
        done(result)
        return result

    def sent(self, cell: Cell, recipient: ActorRef[Any], verb: str, message: Any) -> None:
        """Record a message that a traced actor sends."""
        self.note(cell, recipient, verb, message, "sent")

    def note(
        self,
        sender: ActorRef[Any] | None,
        recipient: ActorRef[Any],
        verb: str,
        message: Any,
        outcome: str,
        took_s: float | None = None,
    ) -> None:
        """Add a record to each trace that covers the sender or the recipient. From any thread.

        A trace that covers the recipient skips the outcome "sent", as it gets a record when the
        message is handled.
        """
        recipient_path = _label(recipient)
        sender_path = _label(sender)
        now = self._system.clock()
        record: TraceRecord | None = None
        for trace in self.traces:
            if trace.covers(recipient_path):
                is_wanted = outcome != "sent"
            else:
                is_wanted = trace.covers(sender_path)
            if not is_wanted:
                continue
            with self._lock:
                if not trace.admits(now):
                    continue
                if record is None:  # It is built at most once, and only if a trace has room.
                    text = in_words(message)
                    record = TraceRecord(
                        0.0, sender_path, recipient_path, verb, text, outcome, took_s
                    )
                trace.put(record, now)

    def _on_dead_letter(self, dead_letter: DeadLetter) -> None:
        outcome = f"dead-letter {dead_letter.reason}"
        self.note(dead_letter.sender, dead_letter.recipient, "tell", dead_letter.message, outcome)


def _label(ref: ActorRef[Any] | None) -> str:
    """Return the path of a local actor, system and path of a remote one, and "-" for None."""
    if ref is None:
        return "-"
    if isinstance(ref, Cell):
        return ref.path
    address = ref.address
    return address.path if address.endpoint is None else f"{address.system}{address.path}"


async def _finish(awaitable: Awaitable[Any], done: Callable[..., None]) -> Any:
    """Await an async handler, and call `done` with its result or error."""
    try:
        result = await awaitable
    except BaseException as error:
        done(None, error)
        raise
    if isinstance(result, Call):
        result.add_done_callback(partial(done, result))
    else:
        done(result)
    return result

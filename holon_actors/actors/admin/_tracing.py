"""Records the messages that some actors handle and send, for `holon trace`.

The kernel has one hook for this, as trio has its `Instrument`: the kernel calls
`SystemBase._instruments` with the cell of each actor that is built. The tracer then changes the
actors that a trace covers in two places, and restores them when the trace ends:

- `cell._handler`, which the dispatcher calls with each message, is wrapped in a `_Handler`.
- The actor's instance gets attributes `tell`, `ask` and `become` of its own.

Other actors pay nothing for a message. An actor on a thread records from its thread, under a lock.
"""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.admin._actor_list import walk
from holon_actors.actors.admin._plain import in_words
from holon_actors.actors.admin._trace_buffer import Seen, TraceBuffer
from holon_actors.actors.kernel._cell import Cell
from holon_actors.actors.kernel._state import State
from holon_actors.actors.kernel.envelopes import opened
from holon_actors.actors.kernel.events import DeadLetter, Subscription
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Signal

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem

__all__ = ["Tracer"]


class Tracer:
    """The active traces of a system."""

    def __init__(self, system: ActorSystem) -> None:
        self._system = system
        self._cells: dict[Cell, None] = {}  # traced, as far as they have not ended
        self._lock = threading.Lock()
        self._letters: Subscription | None = None
        self.traces: tuple[TraceBuffer, ...] = ()

    @property
    def actors(self) -> int:
        """The number of traced actors."""
        for cell in [cell for cell in self._cells if cell._state is State.STOPPED]:
            del self._cells[cell]
        return len(self._cells)

    def begin(self, trace: TraceBuffer, tops: list[Cell]) -> None:
        """Trace `tops`, all actors below them, and actors spawned later under the trace's path."""
        self.traces = (*self.traces, trace)
        if len(self.traces) == 1:
            self._system._instruments = (*self._system._instruments, self._attach)
        if self._letters is None:
            self._letters = self._system.events.subscribe(DeadLetter, self._on_letter)
        for top in tops:
            for cell in walk(top):
                self._attach(cell)

    def end(self, trace: TraceBuffer) -> None:
        """End a trace, and restore the actors that no other trace covers."""
        self.traces = tuple(other for other in self.traces if other is not trace)
        with self._lock:
            for cell in [cell for cell in self._cells if not self._covers(cell)]:
                del self._cells[cell]
                _restore(cell)
        if not self.traces and self._letters is not None:
            others = (each for each in self._system._instruments if each != self._attach)
            self._system._instruments = tuple(others)
            self._letters.cancel()
            self._letters = None

    def read(self, trace: TraceBuffer) -> Any:
        """Return the unread records of a trace as a `TraceBatch`."""
        with self._lock:
            return trace.read(self._system.clock(), self.actors)

    def _covers(self, cell: Cell) -> bool:
        path = cell.path
        return any(trace.covers(path) for trace in self.traces)

    def _attach(self, cell: Cell) -> None:
        with self._lock:
            actor = cell._actor
            if actor is None or isinstance(cell._handler, _Handler) or not self._covers(cell):
                return
            self._cells[cell] = None
            wrap = partial(_Handler, self, cell)
            cell._handler = wrap(cell._handler)
            if cell._rare is not None:
                cell._rare.behaviours[:] = map(wrap, cell._rare.behaviours)
            become = actor.become
            vars(actor).update(
                tell=self._sender(cell, "tell", actor.tell),
                ask=self._sender(cell, "ask", actor.ask),
                become=lambda handler: become(wrap(handler)),
            )

    def _sender(self, cell: Cell, verb: str, send: Callable[..., Any]) -> Callable[..., Any]:
        def recorded(ref: ActorRef[Any], message: Any, *rest: Any, **options: Any) -> Any:
            self.note(cell, ref, verb, message, "sent")
            return send(ref, message, *rest, **options)

        return recorded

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
        there, here = _label(recipient), _label(sender)
        now = self._system.clock()
        seen: Seen | None = None
        for trace in self.traces:
            received = trace.covers(there)
            if (outcome == "sent" and received) or not (received or trace.covers(here)):
                continue
            with self._lock:
                if trace.admits(now):
                    seen = seen or Seen(now, here, there, verb, in_words(message), outcome, took_s)
                    trace.put(seen)

    def _on_letter(self, letter: DeadLetter) -> None:
        outcome = f"dead-letter {letter.reason}"
        self.note(letter.sender, letter.recipient, "tell", letter.message, outcome)


def _label(ref: ActorRef[Any] | None) -> str:
    """Return the path of a local actor, system and path of a remote one, and "-" for None."""
    if ref is None:
        return "-"
    if isinstance(ref, Cell):
        return ref.path
    address = ref.address
    return address.path if address.endpoint is None else f"{address.system}{address.path}"


def _restore(cell: Cell) -> None:
    if cell._actor is None:
        return
    for name in ("tell", "ask", "become"):
        vars(cell._actor).pop(name, None)
    cell._handler = _unwrapped(cell._handler)
    if cell._rare is not None:
        cell._rare.behaviours[:] = map(_unwrapped, cell._rare.behaviours)


def _unwrapped(handler: Any) -> Any:
    return handler.wrapped if isinstance(handler, _Handler) else handler


@dataclass(slots=True, eq=False)
class _Handler:
    """Calls a handler of a traced actor and records the outcome."""

    tracer: Tracer
    cell: Cell
    wrapped: Callable[[Any, Any], Any] | None  # None: the actor's `receive`

    def __call__(self, message: Any, sender: Any) -> Any:
        cell = self.cell
        clock = cell.system.clock
        began = clock()
        asked = cell._current is not None and opened(cell._current)[2] is not None
        verb = "signal" if isinstance(message, Signal) else "ask" if asked else "tell"

        def done(result: Any, error: BaseException | None = None) -> None:
            outcome = "handled"
            if error is not None:
                outcome = f"failed {type(error).__name__}"
            elif verb == "ask" and not cell._replied:
                outcome = f"answered {in_words(result)}"
            self.tracer.note(sender, cell, verb, message, outcome, clock() - began)

        try:
            result = (self.wrapped or cell._actor.receive)(message, sender)  # type: ignore[union-attr]
        except BaseException as error:
            done(None, error)
            raise
        if result is not None and hasattr(result, "__await__"):
            return _finish(result, done)
        done(result)
        return result


async def _finish(awaitable: Awaitable[Any], done: Callable[..., None]) -> Any:
    try:
        result = await awaitable
    except BaseException as error:
        done(None, error)
        raise
    done(result)
    return result

"""Reports a handler that blocks the event loop, while it is still blocking."""

from __future__ import annotations

import sys
import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.inspection.backlog import get_executing_item
from holon_actors.actors.kernel.mailbox import opened
from holon_actors.util.free_threading import start_without_context

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.dispatcher import Dispatcher
    from holon_actors.actors.kernel.inspection.log import KernelLog


@dataclass(slots=True, eq=False, repr=False)
class LoopWatchdog:
    """A thread that reports a handler while it is blocking the event loop.

    The dispatcher reports a slow handler only after it has returned. To catch one that does not
    return, this thread looks at the dispatcher every `period_s`. It reads without a lock and may
    see stale values, so it reports a handler only after seeing it twice.

    While no actor runs, the thread is *parked*: it sleeps until the dispatcher wakes it, so that an
    idle system has no wake-ups.
    """

    _log: KernelLog
    period_s: float = 0.5  # A shorter period reports sooner, but wakes the thread more often.
    _condition: threading.Condition = field(default_factory=threading.Condition)
    _thread: threading.Thread | None = None
    _stopped: bool = False
    parked: bool = True  # The dispatcher checks this each time it wakes.

    def unpark(self, dispatcher: Dispatcher) -> None:
        """Resume the periodic checks, as actors run again. The first call starts the thread."""
        with self._condition:
            if self._stopped or sys.is_finalizing():  # No thread runs during the exit.
                return
            self.parked = False
            if self._thread is None:
                self._thread = threading.Thread(
                    target=self._watch, args=(dispatcher,), name="holon-watchdog", daemon=True
                )
                start_without_context(self._thread.start)
            else:
                self._condition.notify()

    def stop(self) -> None:
        """End the thread, and wait for its end."""
        with self._condition:
            self._stopped = True
            self.parked = False
            self._condition.notify()
        if self._thread is not None:
            self._thread.join()

    def _watch(self, dispatcher: Dispatcher) -> None:
        """Run the thread: report a handler that stays in the same step for a whole period."""
        last_item: Any = None
        last_step_at = 0.0  # When the handler of `last_item` started its current step.
        last_callbacks = -1
        reported_item: Any = None
        blocked_periods = 0
        while self._pause():
            cell = dispatcher.current
            item = get_executing_item(cell) if cell is not None else None
            if item is None:
                last_item = reported_item = None  # Do not keep a large message alive.
                if dispatcher.callbacks == last_callbacks:
                    self._park()
                last_callbacks = dispatcher.callbacks
            elif item is not last_item or dispatcher.now != last_step_at:
                last_item = item
                last_step_at = dispatcher.now
                blocked_periods = 0
            elif cell is not None:
                blocked_periods += 1
                if item is not reported_item:
                    reported_item = item
                    self._report(dispatcher, cell, item, blocked_periods * self.period_s)

    def _report(self, dispatcher: Dispatcher, cell: Cell, item: Any, seconds: float) -> None:
        """Log the event listener that is blocking the loop, or else the handler of `item`."""
        listener = dispatcher.listener
        where = _describe_place(dispatcher._thread)
        if listener is None:
            message = opened(item)[0]
            self._log.stuck(cell.path, type(message).__name__, seconds, where)
        else:
            self._log.stuck_listener(listener, seconds, where)

    def _pause(self) -> bool:
        """Wait for one period, or until unparked. Returns False when the thread is to end."""
        with self._condition:
            if not self._stopped:
                self._condition.wait(None if self.parked else self.period_s)
            return not self._stopped

    def _park(self) -> None:
        with self._condition:
            self.parked = True


def _describe_place(thread_id: int) -> str:
    """Return file, line and function that a thread is executing."""
    frame = sys._current_frames().get(thread_id)
    if frame is None:
        return "an unknown place"
    code = frame.f_code
    return f"{code.co_filename}:{frame.f_lineno} in {code.co_name}"


class _NoWatchdog:
    """Replaces the watchdog in systems that never report a handler as blocking."""

    parked = False

    def stop(self) -> None:
        """Do nothing."""


NO_WATCHDOG: Any = _NoWatchdog()

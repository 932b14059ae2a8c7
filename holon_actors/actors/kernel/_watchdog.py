"""A thread that reports handlers which are blocking the event loop right now.

The dispatcher reports a slow handler after it has returned. For a handler that does not return,
this thread looks at the dispatcher every `period_s`. While no actor runs, the thread sleeps
without a time limit, so that an idle system has no wake-ups. The thread only reads, without a lock,
and may see old values. It therefore reports a handler only after seeing it twice.
"""

from __future__ import annotations

import sys
import threading
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.envelopes import opened

if TYPE_CHECKING:
    from holon_actors.actors.kernel._dispatcher import Dispatcher
    from holon_actors.actors.kernel._log import KernelLog

__all__ = ["Watchdog"]


class Watchdog:
    """Watches the event loop's thread for one dispatcher."""

    __slots__ = (
        "_condition",
        "_dispatcher",
        "_log",
        "_loop_thread",
        "_stopped",
        "_thread",
        "parked",
        "period_s",
    )

    def __init__(self, log: KernelLog, *, period_s: float = 0.5) -> None:
        self.period_s = period_s  # shorter: sooner reports, and more wake-ups while actors run
        self._log = log
        self._loop_thread = threading.get_ident()
        self._dispatcher: Dispatcher | None = None
        self._condition = threading.Condition()
        self._thread: threading.Thread | None = None
        self._stopped = False
        self.parked = True  # read by the dispatcher each time it wakes

    def unpark(self, dispatcher: Dispatcher) -> None:
        """Resume the periodic checks, as actors run again. The first call starts the thread."""
        with self._condition:
            if self._stopped:
                return
            self.parked = False
            if self._thread is None:
                self._dispatcher = dispatcher
                self._thread = threading.Thread(
                    target=self._watch, name="holon-watchdog", daemon=True
                )
                self._thread.start()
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

    def _watch(self) -> None:
        dispatcher = self._dispatcher
        assert dispatcher is not None
        seen: Any = None
        seen_at = 0.0  # when the current step of the seen message began
        seen_turns = -1
        reported: Any = None
        periods = 0
        while self._pause():
            cell = dispatcher.current
            item = cell._current if cell is not None else None
            if item is None:
                seen = reported = None  # a message may be large
                if dispatcher.turns == seen_turns:
                    self._park()
                seen_turns = dispatcher.turns
            elif item is not seen or dispatcher.now != seen_at:
                seen, seen_at, periods = item, dispatcher.now, 0
            elif cell is not None:
                periods += 1
                if item is not reported:
                    reported = item
                    seconds, listener = periods * self.period_s, dispatcher.listener
                    if listener is None:
                        kind = type(opened(item)[0]).__name__
                        self._log.stuck(cell.path, kind, seconds, self._where())
                    else:
                        self._log.stuck_listener(listener, seconds, self._where())

    def _pause(self) -> bool:
        """Wait for one period, or until unparked. Returns False when the thread is to end."""
        with self._condition:
            if not self._stopped:
                self._condition.wait(None if self.parked else self.period_s)
            return not self._stopped

    def _park(self) -> None:
        with self._condition:
            self.parked = True

    def _where(self) -> str:
        """Return file, line and function that the event loop's thread is executing."""
        frame = sys._current_frames().get(self._loop_thread)
        if frame is None:
            return "an unknown place"
        code = frame.f_code
        return f"{code.co_filename}:{frame.f_lineno} in {code.co_name}"

"""Starts the timer of a `timeout` only when the work within it starts.

A *call* is anything that the job's code waits for, and its *record* in the store holds its result.
A *permit* holds a slot of a limit. The *watch* of a timeout has the calls within it.
"""

from holon_actors.durable.host.journal import Journal
from holon_actors.durable.host.waits import Waits
from holon_actors.durable.replay import JobCall, LoopCall, StepCall, TimeoutCall, Watch
from holon_actors.persistence.connection import StoreConnection

# Calls of these kinds do not start the timer of a `timeout` around them.
_NO_WORK = (TimeoutCall, LoopCall)


class Timeouts:
    """The timeouts of one job whose timers have not started.

    A timer starts when the work within its `timeout` does. As on an `Engine`, the wait for a limit
    around the timeout does not count, nor that for a slot of the engine. The wait for a limit
    within it does. Until its timer starts, a timeout has no record.
    """

    def __init__(self, connection: StoreConnection, journal: Journal, waits: Waits) -> None:
        self._connection = connection
        self._journal = journal
        self._waits = waits
        self._waiting: dict[Watch, TimeoutCall] = {}

    def add(self, timeout: TimeoutCall) -> None:
        """Start a timer, unless all that is within it has still to start."""
        inside = [call for call in timeout.watch.calls if not call.future.done()]
        has_steps = any(isinstance(call, (StepCall, LoopCall)) for call in inside)
        if has_steps and not any(map(_runs, inside)):
            self._waiting[timeout.watch] = timeout
        else:
            self._start(timeout)

    def note_accepted(self, call: JobCall) -> None:
        """Start the timers around a call that waits for no limit."""
        if not isinstance(call, StepCall) and not isinstance(call, _NO_WORK):
            self.start_around(call)

    def start_around(self, call: JobCall, passed: int | None = None) -> None:
        """Start the timers of the timeouts around a call.

        With `passed`, the call has got only that many of its permits so far. A timeout that is
        within a further one does not start yet.
        """
        if not self._waiting:
            return
        for watch in call.position.watches:
            timeout = self._waiting.get(watch)
            if timeout is None:
                continue
            if passed is None or len(timeout.position.permits) <= passed:
                self._start(self._waiting.pop(watch))

    def start_all(self) -> None:
        """Start all timers, as no step is left that would."""
        for timeout in self._waiting.values():
            self._start(timeout)
        self.clear()

    def remove(self, call: JobCall) -> None:
        """Forget a call, if it is a timeout that has not started."""
        if isinstance(call, TimeoutCall):
            self._waiting.pop(call.watch, None)

    def clear(self) -> None:
        """Forget all timeouts."""
        self._waiting.clear()

    def _start(self, timeout: TimeoutCall) -> None:
        record = self._journal.start_attempt(timeout, "waiting")
        record.due = self._connection.due_in(timeout.limit_s)
        self._waits.add(timeout)


def _runs(call: JobCall) -> bool:
    return call.record is not None and call.record.status in ("running", "waiting")

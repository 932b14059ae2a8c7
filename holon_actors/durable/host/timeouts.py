"""Starts the timer of a `timeout` when the work within it begins.

As on an `Engine`, the wait for a limit around the timeout does not count, nor that for a slot of
the engine. The wait for a limit within it does. Until then the timeout has no record.
"""

from __future__ import annotations

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.host.journal import Journal
from holon_actors.durable.host.waits import Waits
from holon_actors.durable.replay import Call

__all__ = ["Timeouts"]

_NO_WORK = ("timeout", "loop")


class Timeouts:
    """The timeouts of one job whose timers have not started."""

    def __init__(self, connection: StoreConnection, journal: Journal, waits: Waits) -> None:
        self._connection = connection
        self._journal = journal
        self._waits = waits
        self._waiting: dict[object, Call] = {}  # by their watches

    def add(self, timeout: Call) -> None:
        """Start a timer, unless all that is within it has still to begin."""
        watch = timeout.subject[1]
        inside = [call for call in watch.calls if not call.future.done()]
        if any(call.kind in ("step", "loop") for call in inside) and not any(map(_runs, inside)):
            self._waiting[watch] = timeout
        else:
            self._start(timeout)

    def note_accepted(self, call: Call) -> None:
        """Start the timers around a call that waits for no limit."""
        if call.kind != "step" and call.kind not in _NO_WORK:
            self.start_around(call)

    def start_around(self, call: Call, passed: int | None = None) -> None:
        """Start the timers around a call. With `passed`, only those that are within no more than
        that many of its permits.
        """
        for watch in call.place.watches if self._waiting else ():
            timeout = self._waiting.get(watch)
            if timeout is not None and (passed is None or len(timeout.place.permits) <= passed):
                self._start(self._waiting.pop(watch))

    def start_all(self) -> None:
        """Start all timers, as no step is left that would."""
        for timeout in self._waiting.values():
            self._start(timeout)
        self.clear()

    def remove(self, call: Call) -> None:
        """Forget a call, if it is a timeout that has not started."""
        if call.kind == "timeout":
            self._waiting.pop(call.subject[1], None)

    def clear(self) -> None:
        """Forget all timeouts."""
        self._waiting.clear()

    def _start(self, timeout: Call) -> None:
        record = self._journal.start_attempt(timeout, "waiting")
        record.due = self._connection.due_in(timeout.subject[0])
        self._waits.add(timeout)


def _runs(call: Call) -> bool:
    return call.record is not None and call.record.status in ("running", "waiting")

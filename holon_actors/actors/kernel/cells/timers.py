"""The two kinds of timers of an actor. Both are cancelled when its instance ends.

A timer's message carries an `OwnSource` with the generation of the instance, so that a new instance
does not get the messages of the old one.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.mailbox import OwnSource
from holon_actors.actors.kernel.running import has_started
from holon_actors.actors.kernel.signals import ReceiveTimeout

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell


class Timer:
    """Sends an actor a message after a delay, once or every `every` seconds. Returned by
    `Actor.schedule`.

    After `cancel`, a message that is already in the mailbox is still handled. A periodic timer does
    not drift. It skips a message while its previous one is unread, and those that it has missed by
    a whole interval or more. A full mailbox accepts the message of a timer.
    """

    __slots__ = (
        "_active",
        "_cell",
        "_due",
        "_every_s",
        "_handle",
        "_message",
        "_source",
        "cancelled",
    )

    def __init__(self, cell: Cell, message: Any, every_s: float | None) -> None:
        self._cell = cell
        self._message = message
        self._every_s = every_s
        self._due = 0.0  # When the timer fires next, by the event loop's clock.
        self._handle: asyncio.TimerHandle | None = None
        self._active = cell.side_work.timers  # The actor's running timers, as an ordered set.
        self._source = OwnSource(
            cell.generation, is_timer=True, is_from_start=not has_started(cell)
        )
        self.cancelled = False

    def _start(self, delay_s: float) -> None:
        is_replaced = self._source.generation != self._cell.generation
        if self.cancelled or is_replaced or not self._cell.is_alive:
            return
        self._active[self] = None
        self._due = self._cell.system.loop.time() + delay_s
        # The timer runs in the system's context. In the handler's context, a periodic timer would
        # extend the handler's trace forever.
        system = self._cell.system
        self._handle = system.loop.call_at(self._due, self._fire, context=system._context)

    def _fire(self) -> None:
        if self._every_s is None:
            self._active.pop(self, None)
        else:
            now = self._cell.system.loop.time()
            missed = max(0, (now - self._due) // self._every_s)
            self._due += (missed + 1) * self._every_s
            self._handle = self._cell.system.loop.call_at(self._due, self._fire)
        self._cell._post_own(self._message, self._source, repeats=self._every_s is not None)

    def cancel(self) -> None:
        """Cancel the timer. Does nothing if it has been cancelled, or was a single message and has
        been sent.
        """
        self.cancelled = True
        self._cell.dispatcher.call_on_loop(self._disarm)

    def _disarm(self) -> None:
        self._active.pop(self, None)
        if self._handle is not None:
            self._handle.cancel()


def start_timer(cell: Cell, delay_s: float, message: Any, every_s: float | None) -> Timer:
    """Return a running timer. Any thread may call this."""
    timer = Timer(cell, message, every_s)
    cell.dispatcher.call_on_loop(timer._start, delay_s)
    return timer


class ReceiveTimer:
    """Signals `ReceiveTimeout` whenever an actor has handled no message for `timeout_s` seconds.

    Resetting a timer for each message would be slow, so a message only updates `_quiet_since`. When
    the timer fires too early for that time, it sets itself again for the remainder.
    """

    __slots__ = ("_cell", "_handle", "_quiet_since", "_timeout_s")

    def __init__(self, cell: Cell, timeout_s: float) -> None:
        self._cell = cell
        self._timeout_s = timeout_s
        self._quiet_since = cell.system.loop.time()
        self._handle = cell.system.loop.call_later(timeout_s, self._fire)

    def touch(self) -> None:
        """Note that a message has been handled."""
        self._quiet_since = self._cell.system.clock()

    def _fire(self) -> None:
        loop = self._cell.system.loop
        now = loop.time()
        if not self._cell.is_quiet:
            self._quiet_since = now
        if now - self._quiet_since >= self._timeout_s - 1e-6:  # A timer may fire a tick early.
            self._quiet_since = now
            self._cell._signal(ReceiveTimeout())
        self._handle = loop.call_at(self._quiet_since + self._timeout_s, self._fire)

    def cancel(self) -> None:
        self._handle.cancel()

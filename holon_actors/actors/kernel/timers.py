"""Timers of an actor. They are cancelled when the actor ends or restarts."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Protocol

from holon_actors.actors.kernel._gate import ELSEWHERE
from holon_actors.actors.kernel.envelopes import OwnSource
from holon_actors.actors.kernel.signals import ReceiveTimeout

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell

__all__ = ["Cancellable", "ReceiveTimer", "Timer"]


class Cancellable(Protocol):
    """A timer or task that can be cancelled."""

    def cancel(self) -> None: ...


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
        self._due = 0.0
        self._handle: asyncio.TimerHandle | None = None
        self._active = cell._uncommon().timers
        self._source = OwnSource(cell.generation)
        self.cancelled = False

    def _start(self, delay_s: float) -> None:
        is_replaced = self._source.generation != self._cell.generation
        if self.cancelled or is_replaced or not self._cell.is_alive:
            return
        self._active[self] = None
        self._due = self._cell.system.loop.time() + delay_s
        # Not in the context of the handler: a timer without end would make a trace without end.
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
        self._cell.system._on_loop(self._disarm)

    def _disarm(self) -> None:
        self._active.pop(self, None)
        if self._handle is not None:
            self._handle.cancel()


class ReceiveTimer:
    """Signals `ReceiveTimeout` whenever an actor has handled no message for `timeout_s` seconds.

    Each message only sets `_quiet_since`. When the timer fires, it checks this time and waits for
    the rest.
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
        if self._cell._gate & ~ELSEWHERE or self._cell._queue:
            self._quiet_since = now  # an actor that is busy is not without messages
        if now - self._quiet_since >= self._timeout_s - 1e-6:
            self._quiet_since = now
            self._cell._signal(ReceiveTimeout())
        self._handle = loop.call_at(self._quiet_since + self._timeout_s, self._fire)

    def cancel(self) -> None:
        self._handle.cancel()

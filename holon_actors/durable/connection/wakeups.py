"""Wakes the pollers of an event loop when any process has committed something for them."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import copy_context

from holon_actors.durable.connection.idling import Idle, park
from holon_actors.durable.connection.store_connection import StoreConnection
from holon_actors.durable.rows import topics
from holon_actors.storage.notifications import MISSED, can_notify

__all__ = ["Sleeper", "Subscription"]

_BUSY_POLL_S = 0.01


class Subscription:
    """Calls `wake` on the event loop for the notifications of some topics, until `close`. While
    there are many, it is called at a fixed interval instead.
    """

    def __init__(self, connection: StoreConnection, wanted: int, wake: Callable[[], None]) -> None:
        self._connection = connection
        self._signals = wanted | topics.busy(wanted) | MISSED
        self._busy = topics.busy(wanted)
        self._wake: Callable[[], None] | None = wake
        self._context = copy_context()
        self._pace = topics.Pace()
        self._busy_at = -math.inf
        self._timer: asyncio.TimerHandle | None = None
        store = connection.store
        self._stop = store.listen(self._receive) if can_notify(store) else None

    def close(self) -> None:
        """Make no further call."""
        self._wake = None
        if self._stop is not None:
            self._stop()
        if self._timer is not None:
            self._timer.cancel()

    def _receive(self, signals: int) -> None:
        if signals & self._signals:
            with suppress(RuntimeError):  # the loop is closed
                loop = self._connection.loop
                loop.call_soon_threadsafe(self._take, signals, context=self._context)

    def _take(self, signals: int) -> None:
        now = self._connection.local_time()
        if self._pace.is_exceeded_by_event(now) or signals & self._busy:
            self._busy_at = now
        if self._timer is None:
            self._call()

    def _call(self) -> None:
        self._timer = None
        if self._wake is not None:
            if 0 <= self._connection.local_time() - self._busy_at < topics.BUSY_S:
                self._timer = self._connection.loop.call_later(_BUSY_POLL_S, self._call)
            self._wake()


class Sleeper:
    """The waits between the polls of a task. A wake-up during a poll ends the next wait."""

    def __init__(self, connection: StoreConnection, wanted: int) -> None:
        self._connection = connection
        self._is_due = asyncio.Event()
        self._topics = wanted
        self._subscription: Subscription | None = None
        self._users = 0
        self.wakeups = 0

    @contextmanager
    def listening(self) -> Iterator[None]:
        """Let notifications end the waits within a block. Blocks may overlap."""
        if self._subscription is None:
            self._subscription = Subscription(self._connection, self._topics, self.wake)
        subscription = self._subscription
        self._users += 1
        try:
            yield
        finally:
            self._users -= 1
            if not self._users:
                self._subscription = None
                subscription.close()

    def wake(self) -> None:
        """End the current wait, or the next one."""
        self.wakeups += 1
        self._is_due.set()

    async def sleep(self, at_least_s: float, delay_s: float, took_s: float) -> None:
        """Wait for the next poll. See `idling.park` for `took_s`."""
        connection = self._connection
        timer = park(connection.store, Idle(max(delay_s, at_least_s)), took_s, self.wake)
        timer = timer or connection.loop.call_later(delay_s, self.wake)
        try:
            if at_least_s >= _BUSY_POLL_S / 10:
                await asyncio.sleep(at_least_s)
            await self._is_due.wait()
        finally:
            timer.cancel()
        self._is_due.clear()

"""Reads the inbox of a job in memory, when it has new rows or a timer is due."""

from __future__ import annotations

import asyncio
import weakref
from typing import Protocol

from holon_actors.durable.connection import Cancellable
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.host.step_run import RunningJob
from holon_actors.durable.host.waits import Waits

__all__ = ["LINGER_S", "Inbox"]

LINGER_S = 50.0  # for which a waiting job stays in memory


class _Recipient(RunningJob, Protocol):
    def terminate(self) -> None: ...


class Inbox:
    """Gives `waits` the rows and the store's time, with one read in flight at most."""

    def __init__(self, run: _Recipient, services: JobServices, waits: Waits) -> None:
        self.is_unread = False  # it may have rows from before this run
        self.reading: asyncio.Task[None] | None = None
        self._run: _Recipient = weakref.proxy(run)  # a job is freed without the garbage collector
        self._services = services
        self._waits = waits
        self._markers: dict[bytes, None] = {}  # they announce new rows
        self._must_read = False
        self._timer: Cancellable | None = None
        self._timer_for: tuple[str, float | None] = ("due", None)

    @property
    def is_behind(self) -> bool:
        """True if something may have happened that no read has shown yet."""
        is_outdated = self.is_unread or self._must_read or self._waits.needs_read
        return is_outdated or self.reading is not None

    def add_marker(self, key: bytes) -> bool:
        """Note a marker, which is deleted after the next read. Returns whether it is new."""
        if key in self._markers:
            return False
        self._markers[key] = None
        self._must_read |= not self._run.is_closing
        return True

    def catch_up(self) -> None:
        """Start a read if one is needed."""
        if self.reading is None and self.is_behind:
            self.reading = self._services.tasks.spawn(self._read(self._run))

    async def _read(self, run: _Recipient) -> None:
        waits = self._waits
        if not await run.journal.durable():  # so that it does not find what was taken already
            return
        self._must_read = False
        markers = list(self._markers)
        names, ranges = waits.plan_read()
        waits.take_read(names, await self._services.reads.read(*ranges))
        self.reading = None
        self.is_unread = False
        if run.is_closing:
            return
        if waits.is_terminated:
            run.terminate()
        if waits.is_cancelled and not run.head.stopping:
            run.head.stopping = "cancelled"
        for key in markers:
            del self._markers[key]
            run.journal.rows.put(key, None)
        run.wake()

    def set_timer(self, due: float | None, waiting_since: float | None) -> None:
        """Read when a timer is `due`, so that the store's clock decides, or else before a waiting
        job leaves memory.
        """
        connection = self._services.connection
        lingers = waiting_since is not None and (due is None or due > connection.now() + LINGER_S)
        wanted = ("lingering", waiting_since) if lingers else ("due", due)
        if self._timer is not None:
            if wanted == self._timer_for:
                return
            self._timer.cancel()
        self._timer, self._timer_for = None, wanted
        if self.reading is None and lingers:
            self._timer = connection.call_later(LINGER_S, self._on_timer, self._services.context)
        elif self.reading is None and due is not None:
            self._timer = connection.call_at(due, self._on_timer, self._services.context)

    def _on_timer(self) -> None:
        self._timer = None
        self._must_read = True
        self._run.wake()

    def close(self) -> None:
        """Stop reading."""
        self.set_timer(None, None)
        if self.reading is not None:
            self.reading.cancel()

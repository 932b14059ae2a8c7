"""Keeps reading the roster of a store, which renews the lease, and sends the host's changes.

Timers drive the reads, and no lasting task. So they go on while `asyncio.run` waits for the tasks
that it has cancelled, which may still shut the system down in order.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import TYPE_CHECKING

from holon_actors.actors.keyed.core.arbitration import Arbitration
from holon_actors.actors.keyed.core.entries import Change
from holon_actors.actors.keyed.key_states import RosterRows, Timer
from holon_actors.errors import ConfigError, HolonError

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem

_FAILURES_MAX = 2  # After so many failed registrations in a row, no ask waits for a further one.


class RosterSync:
    """The reads and writes of one roster. One of each is in flight at most.

    `on_read` gets whether the core has news, and whether the lease had lapsed before the read.
    """

    def __init__(
        self,
        system: ActorSystem,
        rows: RosterRows,
        arbitration: Arbitration,
        on_read: Callable[[bool, bool], None],
    ) -> None:
        self.read_error: ConfigError | None = None  # Why no retry of a read can help.
        self._write_error: HolonError | None = None
        self._failed_registrations = 0
        self._system = system
        self._rows = rows
        self._arbitration = arbitration
        self._roster = arbitration.roster
        self._on_read = on_read
        self._now = system._dispatcher.lease_clock.now
        self._reading: asyncio.Task[None] | None = None
        self._writing: asyncio.Task[None] | None = None
        self._timer: Timer | None = None
        self._is_parked = False
        self._is_closed = False
        self._wants_read = False  # A further read is to follow the one in flight at once.
        self._read_started_at = self._now()
        self._reads_before_change = 0  # Only a later read shows the outcome of the last change.
        self._sentinel = system._start_task(self._wait_for_loop_end())
        self._read_later(0.0)

    @property
    def error(self) -> HolonError | None:
        """Why this host cannot register, if waiting is of no use."""
        is_hopeless = self._failed_registrations >= _FAILURES_MAX and not self._roster.is_listed
        return self.read_error or (self._write_error if is_hopeless else None)

    def close(self) -> None:
        """End all reads and writes."""
        self._is_closed = True
        for work in (self._timer, self._reading, self._writing, self._sentinel):
            if work is not None:
                work.cancel()

    async def _wait_for_loop_end(self) -> None:
        try:
            await self._system.loop.create_future()
        finally:
            self._arbitration.is_loop_ending = True

    # --- reading ---

    def read_soon(self) -> None:
        """Have a read begin from now on."""
        if self._reading is None:
            self._read_later(0.0)
        else:
            self._wants_read = True

    @property
    def is_parked(self) -> bool:
        """True while a simulation skips the reads."""
        return self._is_parked

    def unpark(self) -> None:
        """Renew the lease again, if a simulation has been skipping the reads."""
        if self._is_parked:
            self.read_soon()

    def _read_later(self, delay_s: float, callback: Callable[[], None] | None = None) -> None:
        if self._is_closed:
            return
        if self._timer is not None:
            self._timer.cancel()
        if self._is_parked:
            self._is_parked = False
            self._roster.expect_read_at(self._now())
        system = self._system
        self._timer = system.loop.call_later(
            delay_s, callback or self._start_read, context=system._context
        )

    def _read_or_park(self) -> None:
        is_idle = self._roster.is_at_rest and not self._arbitration.has_keys
        since_s = self._now() - self._read_started_at
        self._timer = self._rows.park(since_s, self.unpark) if is_idle else None
        if self._timer is None:
            self._start_read()
        else:
            self._is_parked = True
            self._roster.expect_read_at(math.inf)

    def _start_read(self) -> None:
        self._timer = None
        self._wants_read = False
        self._arbitration.reads_begun += 1
        self._read_started_at = self._now()
        self._reading = self._system._start_task(self._read())
        self._reading.add_done_callback(self._end_read, context=self._system._context)

    async def _read(self) -> None:
        roster = self._roster
        arbitration = self._arbitration
        try:
            entries = await self._rows.read()
        except ConfigError as error:
            self.read_error = error
            self._on_read(True, False)
            return
        now = self._now()
        had_lapsed = not roster.lease.is_valid(now)
        has_news = (
            entries is not roster.entries
            or arbitration.last_ended_read <= self._reads_before_change
            or arbitration.awaits_read
            or roster.is_store_silent
            or self.read_error is not None
        )
        self.read_error = None
        arbitration.last_ended_read = arbitration.reads_begun
        roster.take_read(entries, self._read_started_at, now)
        self._on_read(has_news or roster.own.lease_s != roster.lease.length_s, had_lapsed)

    def _end_read(self, _reading: asyncio.Task[None]) -> None:
        self._reading = None
        if self._wants_read and self.read_error is None:
            self._read_later(0.0)
        else:
            due_at = self._read_started_at + self._roster.lease.read_every_s
            self._read_later(max(0.0, due_at - self._now()), self._read_or_park)

    # --- writing ---

    def change_if_due(self) -> None:
        """Send the next change of the roster, if there is one."""
        is_current = self._arbitration.last_ended_read > self._reads_before_change
        if self._writing is not None or not is_current or self._is_closed:
            return
        change = self._arbitration.plan_change(self._now())
        if change is not None:
            self._writing = self._system._start_task(self._commit(change))
            self._writing.add_done_callback(self._end_change, context=self._system._context)

    async def _commit(self, change: Change) -> None:
        try:
            is_applied = await self._rows.commit(change)
        except HolonError as error:
            self._write_error = error
            self._failed_registrations += not change.expected_version
            await asyncio.sleep(self._roster.lease.read_every_s / 3)
            return
        self._failed_registrations = 0
        if is_applied:
            self._roster.note_applied(change)

    def _end_change(self, _writing: asyncio.Task[None]) -> None:
        self._writing = None
        self._reads_before_change = self._arbitration.reads_begun
        self.read_soon()

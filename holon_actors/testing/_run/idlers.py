"""Skips the polls and lease renewals of durable engines while nothing happens.

Once a store has been quiet for a moment, repeated work is *parked*: it has no timer, and its lease
is renewed here whenever time moves. A commit or a fault wakes all of it, each in its usual rhythm.
Nothing is parked while the store has faults, or on a node that cannot reach it or whose clock
drifts much.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextvars import Context, copy_context

from holon_actors.durable.connection import Idle, is_renewal, renewed_lease, wake_times
from holon_actors.storage.memory_store import Table
from holon_actors.storage.store import Range, Row, Write
from holon_actors.testing._loop.life import NODE, UP, Life

_QUIET_S = 1.0  # in which each part of an engine sees what another one has made of a change
_DRIFT_MAX = 0.1  # beyond which it matters how often an engine reads the store's clock


class _Parked:
    def __init__(self, idlers: Idlers, idle: Idle, wake: Callable[[], None], now: float) -> None:
        self.idle, self.wake = idle, wake
        self.since = now  # its last turn
        self.context, self.life = copy_context(), NODE.get()
        self.timer: asyncio.TimerHandle | None = None
        self._idlers = idlers

    def cancel(self) -> None:
        self._idlers.remove(self)


class Idlers:
    """The parked work of one store. `is_reachable` returns whether a node can use it without
    faults.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        table: Table,
        clock: Callable[[], float],
        is_reachable: Callable[[Life | None], bool],
    ) -> None:
        self._loop, self._table, self._clock = loop, table, clock
        self._is_reachable = is_reachable
        self._parked: dict[_Parked, None] = {}
        self._changed_at = clock()
        self._commit = table.commit
        vars(table)["commit"] = self._watched_commit

    def close(self) -> None:
        """Stop watching the table."""
        self._parked.clear()
        del vars(self._table)["commit"]

    def park(self, idle: Idle, took_s: float, wake: Callable[[], None]) -> _Parked | None:
        """See `holon_actors.durable.connection.idling.park`."""
        now = self._clock()
        if now - self._changed_at < _QUIET_S + abs(took_s) or not self._is_well(NODE.get()):
            return None  # `took_s` is negative if the node's clock was set back
        parked_s = min([idle.max_idle_s, *(at - now for at in self._times(idle))]) - idle.delay_s
        if parked_s <= idle.delay_s:
            return None
        parked = _Parked(self, idle, wake, now)
        self._parked[parked] = None
        parked.timer = self._loop.call_later(parked_s, self._wake, parked, context=Context())
        return parked

    def _times(self, idle: Idle) -> Iterator[float]:
        renewed = {each.idle.renewal.key for each in self._parked if each.idle.renewal}
        return wake_times(idle, self._read, renewed)

    def _read(self, wanted: Range) -> Sequence[Row]:
        return self._table.read(0.0, [wanted], ()).rows[0]

    def _is_well(self, life: Life | None) -> bool:
        is_steady = life is None or (life.state is UP and abs(life.clock.drift) <= _DRIFT_MAX)
        return is_steady and self._is_reachable(life)

    # --- waking ---

    def remove(self, parked: _Parked) -> None:
        """Forget work that has ended, or is done earlier than planned."""
        if parked.timer is not None:
            parked.timer.cancel()
        if self._parked.pop(parked, False) is None and parked.idle.renewal is not None:
            self.wake_all()  # they rely on this lease

    def _wake(self, parked: _Parked) -> None:
        self._parked.pop(parked, None)
        self.remove(parked)
        period_s = parked.idle.delay_s
        delay_s = period_s - (self._clock() - parked.since) % period_s
        parked.timer = self._loop.call_later(delay_s, parked.wake, context=parked.context)

    def wake_all(self) -> None:
        """Let all work go on, as something has changed that it may have to notice."""
        self._changed_at = self._clock()
        for parked in tuple(self._parked):
            self._wake(parked)

    def _watched_commit(self, writes: Sequence[Write]) -> list[bool]:
        if not all(is_renewal(write, self._table.rows.get(write.key)) for write in writes):
            self.wake_all()
        return self._commit(writes)

    # --- when time moves ---

    def before_jump(self) -> None:
        """Wake all if a fault has started that concerns one of them."""
        if self._parked and not all(map(self._is_well, {each.life for each in self._parked})):
            self.wake_all()

    def after_jump(self) -> None:
        """Renew the leases that their engines would have renewed meanwhile."""
        now = self._clock() if self._parked else 0.0
        for parked in self._parked:
            renewal = parked.idle.renewal
            if renewal is not None and now - parked.since >= parked.idle.delay_s:
                row, parked.since = self._table.rows[renewal.key], now
                self._table.rows[row.key] = renewed_lease(row, now)
                parked.context.run(renewal.renewed, now)

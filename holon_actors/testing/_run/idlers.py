"""Skips the polls and lease renewals of durable engines while nothing happens.

A durable engine polls its store, and renews its *lease*, the row that shows that it is alive.
Simulating each of these calls would make long waits slow.

Once a store has been quiet for a moment, such repeated work is *parked*: it does not run until
something is due, and its lease is renewed here whenever time moves. A commit or a fault wakes all
parked work, and each piece then continues at its usual interval. Nothing is parked while the store
has faults, or on a node that cannot reach the store or whose clock drifts much.

Simulated time moves in *jumps*, from one timer to the next. A `Life` is one node, from a start to
its crash.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextvars import Context, copy_context

from holon_actors.persistence.connection import Idle, is_renewal, renewed_lease, wake_times
from holon_actors.storage.memory_store import Table
from holon_actors.storage.store import Range, Row, Write
from holon_actors.testing._loop.life import NODE, UP, Life

# Work is parked only after this time without a commit, so that every part of an engine has seen
# the effects of the last one.
_QUIET_S = 1.0
# With a larger drift of its clock, it matters how often an engine reads the store's time.
_DRIFT_MAX = 0.1


class _Parked:
    """One piece of parked work, such as a poll. `wake` resumes it in the context of its node."""

    def __init__(self, idlers: Idlers, idle: Idle, wake: Callable[[], None], now: float) -> None:
        self.idle = idle
        self.wake = wake
        self.since = now  # when the work last ran
        self.context = copy_context()
        self.life = NODE.get()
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
        self._loop = loop
        self._table = table
        self._clock = clock
        self._is_reachable = is_reachable
        self._parked: dict[_Parked, None] = {}
        self._changed_at = clock()
        self._commit = table.commit
        # Replace the method on this one table, in order to learn of each commit.
        vars(table)["commit"] = self._watched_commit

    def close(self) -> None:
        """Stop watching the table."""
        self._parked.clear()
        del vars(self._table)["commit"]

    def park(self, idle: Idle, took_s: float, wake: Callable[[], None]) -> _Parked | None:
        """See `holon_actors.persistence.connection.idling.park`."""
        now = self._clock()
        quiet_s = _QUIET_S + abs(took_s)  # `took_s` is negative if the node's clock was set back
        if now - self._changed_at < quiet_s or not self._is_well(NODE.get()):
            return None
        waits_s = [wake_at - now for wake_at in self._times(idle)]
        parked_s = min([idle.max_idle_s, *waits_s]) - idle.delay_s
        if parked_s <= idle.delay_s:
            return None
        parked = _Parked(self, idle, wake, now)
        self._parked[parked] = None
        parked.timer = self._loop.call_later(parked_s, self._wake, parked, context=Context())
        return parked

    def _times(self, idle: Idle) -> Iterator[float]:
        """Yield the times at which the store's rows give this work something to do."""
        renewed = {parked.idle.renewal.key for parked in self._parked if parked.idle.renewal}
        return wake_times(idle, self._read, renewed)

    def _read(self, keys: Range) -> Sequence[Row]:
        return self._table.read(0.0, [keys], ()).rows[0]

    def _is_well(self, life: Life | None) -> bool:
        """Return whether a node's work may be parked, as no fault concerns it."""
        if life is None:
            return self._is_reachable(life)
        is_steady = life.state is UP and abs(life.clock.drift) <= _DRIFT_MAX
        return is_steady and self._is_reachable(life)

    # --- waking ---

    def remove(self, parked: _Parked) -> None:
        """Forget work that has ended, or is done earlier than planned."""
        if parked.timer is not None:
            parked.timer.cancel()
        if parked in self._parked:
            del self._parked[parked]
            if parked.idle.renewal is not None:
                self.wake_all()  # the other work was parked on the promise of this renewal

    def _wake(self, parked: _Parked) -> None:
        """Unpark work. It runs at the next time at which it would have run without parking."""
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
        """Wake all parked work if a fault has started that concerns any of it."""
        if self._parked and not all(map(self._is_well, {parked.life for parked in self._parked})):
            self.wake_all()

    def after_jump(self) -> None:
        """Renew the leases that their engines would have renewed meanwhile."""
        now = self._clock() if self._parked else 0.0
        for parked in self._parked:
            renewal = parked.idle.renewal
            if renewal is not None and now - parked.since >= parked.idle.delay_s:
                parked.since = now
                row = self._table.rows[renewal.key]
                self._table.rows[row.key] = renewed_lease(row, now)
                parked.context.run(renewal.renewed, now)

"""Moves a remote child away from its host, without losing work that it has begun.

A move is a restart that is no failure, after which the actor chooses a host again. Before that
restart, the instance *finishes*: it takes no new message, and completes its deferred replies and
pipes (see `kernel/lifecycle/finishing.py`). So do the remote siblings that restart with it.

A move is *forced* if the host shuts down, and that host then limits the time. A move for the
balance is optional, so it is called off if the work takes too long.

A *stay* is an actor's time on one host, and a *cell* is the kernel's record of one actor.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING

from holon_actors.actors.kernel.lifecycle.shutdown_limit import declared_s, shutdown_s

if TYPE_CHECKING:
    from holon_actors.actors.placement.home_side import Stay
    from holon_actors.actors.placement.host_link import HostLink

# The time for each phase of an optional move. It equals the default of `--drain-timeout`.
PATIENCE_S = 30.0


class Move:
    """Ends `stay`. The move is optional if it has a `target`, and forced otherwise."""

    def __init__(self, stay: Stay, target: HostLink | None = None) -> None:
        self._stay = stay
        self._target = target
        self._cell = stay.cell
        self._generation = stay.cell.generation
        self._system = stay.cell.system
        self._began_at = self._system.clock()
        self._patience: asyncio.TimerHandle | None = None
        self._stays = stay.cell.stays_that_restart_with_it()
        self._unfinished = set(self._stays)
        self.is_forced = target is None
        self.over = asyncio.Event()  # This is set when the restart begins, or is called off.

    def start(self) -> None:
        """Have the instances finish. The restart follows by itself."""
        for stay in self._stays:
            earlier = stay.move
            stay.move = self
            if earlier is not None:
                self._system.loop.call_soon(earlier.close)
            self.order_to_finish(stay)
        if not self.is_forced:
            self._patience = self._system.loop.call_later(PATIENCE_S, self._give_up)

    def order_to_finish(self, stay: Stay) -> None:
        """Have one of the instances finish, within the time that applies to it now."""
        if self.is_forced and not stay.host.knows_finish:
            self.note_finished(stay)
        else:
            self._unfinished.add(stay)
            stay.finish(self._limit_s(stay))

    def _limit_s(self, stay: Stay) -> float:
        """Return the time after which the work of an instance is cancelled."""
        if not self.is_forced:
            return math.inf
        if stay.host.is_leaving and declared_s(stay.cell) is None:
            return math.inf  # The host applies its drain timeout.
        return shutdown_s(stay.cell)

    def note_finished(self, stay: Stay) -> None:
        """Note that the instance of a stay has finished its work, or has ended."""
        self._unfinished.discard(stay)
        if not self._unfinished:
            self._system.loop.call_soon(self._restart)

    def _restart(self) -> None:
        if self.over.is_set() or self._unfinished:
            return
        is_wanted = self._target is None or not self._target.is_gone
        if is_wanted and self._stay.move is self and self._has_same_instance():
            for stay in self._stays:
                if stay.host.is_leaving:
                    stay.cell.allow_for_drain(math.inf)
                elif not self.is_forced:
                    stay.cell.allow_for_drain(PATIENCE_S)
            self._cell.leave_host(self._target)
        self.close()

    def _has_same_instance(self) -> bool:
        """Return False if the actor has restarted meanwhile, or is starting on another host."""
        return self._cell.stay is self._stay and self._cell.generation == self._generation

    def _give_up(self) -> None:
        """Call off an optional move, unless it only waits for one long handler."""
        busy_since = self._stay.monitor.busy_since()
        is_in_long_handler = busy_since is not None and busy_since < self._began_at + PATIENCE_S / 2
        if is_in_long_handler and len(self._stays) == 1:
            # The move delays no message, because those wait for the handler anyway.
            self._patience = self._system.loop.call_later(PATIENCE_S, self._give_up)
        else:
            self.close()

    def close(self) -> None:
        """End the move. The instances that do not restart continue, or get a move of their own."""
        self.over.set()
        if self._patience is not None:
            self._patience.cancel()
        own_stays = [stay for stay in self._stays if stay.move is self]
        for stay in own_stays:
            stay.move = None
        for stay in own_stays:
            if stay.move is not None or not stay.cell.keeps_instance:
                continue
            if stay.host.is_leaving:
                stay.host_leaves()
            else:
                stay.continue_work()

"""Moves the actors of `Remote(rebalance=True)` to hosts that have joined or returned.

A new host starts a task, which moves one actor at a time from a fuller host to the emptiest one.
The task ends when the numbers of actors of the class differ by at most one. So actors that stop
later cause no moves. `decisions.Probation` says when a new host may get its first actor.

A *cell* is the kernel's object for one actor, and a *stay* is an actor's time on one host.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from holon_actors.actors.kernel.lifecycle.ordering import is_ready, wait_until_ready
from holon_actors.actors.placement.decisions import Avoidance, Probation
from holon_actors.actors.placement.moves import PATIENCE_S, Move

if TYPE_CHECKING:
    from holon_actors.actors.kernel.actor import Actor
    from holon_actors.actors.placement.cell import RemoteCell
    from holon_actors.actors.placement.home_side import Stay
    from holon_actors.actors.placement.host_link import HostLink
    from holon_actors.actors.system import ActorSystem

_RETRY_S = 1.0  # The pause while the hosts are uneven, but no move is possible.
_POSTPONE_S = 60.0  # How long an actor is left alone after its first move that did not succeed.

_logger = logging.getLogger("holon_actors.remote")


class Rebalancer:
    """Evens out the actors of one class over their hosts. It moves only those that were added."""

    def __init__(self, system: ActorSystem, cls: type[Actor]) -> None:
        self._system = system
        self._cls = cls
        self._cells: dict[RemoteCell, None] = {}
        self._eligible: list[HostLink] = []
        self._probation: Probation[HostLink] = Probation()
        self._postponed: Avoidance[RemoteCell] = Avoidance(_POSTPONE_S)
        self._slow_starts: list[Stay] = []  # Their hosts get no further actor until they are ready.
        self._task: asyncio.Task[None] | None = None

    def add(self, cell: RemoteCell) -> None:
        """Allow an actor to be moved."""
        self._cells[cell] = None

    def discard(self, cell: RemoteCell) -> None:
        """Undo `add`."""
        self._cells.pop(cell, None)
        self._postponed.forget(cell)
        if not self._cells and self._task is not None:
            self._task.cancel()
            self._task = None

    def note_hosts(self, eligible: list[HostLink]) -> None:
        """Record which hosts are eligible now, and rebalance if one was not before."""
        now = self._system.clock()
        for host in self._probation.hosts():
            if host.is_gone:
                self._probation.note_gone(host, now)
        known = set(self._eligible)
        self._eligible = eligible
        for host in eligible:
            if host not in known:
                self._probation.note_joined(host, now)
                self.start()

    def start(self) -> None:
        """Even out the hosts, unless that is being done."""
        if self._cells and (self._task is None or self._task.done()):
            self._task = self._system._start_task(self._rebalance())

    async def _rebalance(self) -> None:
        await asyncio.sleep(_RETRY_S)  # Actors that wait for a host choose one first.
        while self._is_uneven() and not self._system._placement.is_leaving:
            target = self._choose_target()
            stay = None if target is None else self._choose_stay(target)
            if target is None or stay is None:
                await asyncio.sleep(_RETRY_S)
            else:
                await self._move(stay, target)

    def _count(self, host: HostLink) -> int:
        return self._system._placement.loads.count(host.node, self._cls)

    def _is_uneven(self) -> bool:
        counts = [self._count(host) for host in self._eligible]
        return bool(counts) and max(counts) - min(counts) > 1

    def _choose_target(self) -> HostLink | None:
        """Return the emptiest host that may get an actor now."""
        now = self._system.clock()
        self._slow_starts = [
            stay for stay in self._slow_starts if stay.cell.stay is stay and not is_ready(stay.cell)
        ]
        slow_hosts = {stay.host for stay in self._slow_starts}
        targets = [
            host
            for host in self._eligible
            if host not in slow_hosts
            and not host.is_gone  # Among many hosts, `note_hosts` hears of that a little later.
            and self._probation.has_passed(host, now)
            and not host.avoided.has(self._cls, now)
        ]
        return min(targets, key=self._count, default=None)

    def _choose_stay(self, target: HostLink) -> Stay | None:
        """Return the stay to end: on the fullest host possible, and of an idle actor if any."""
        now = self._system.clock()
        for source in sorted(self._eligible, key=self._count, reverse=True):
            if self._count(source) - self._count(target) <= 1:
                break
            busy_stay = None
            for stay in source.stays:
                cell = stay.cell
                if cell not in self._cells or self._postponed.has(cell, now) or not cell.may_move:
                    continue
                if not cell.has_work and not stay.has_pipes:
                    return stay
                busy_stay = stay
            if busy_stay is not None:
                return busy_stay
        return None

    async def _move(self, stay: Stay, target: HostLink) -> None:
        """Move an actor, and wait until it runs again or has had `PATIENCE_S` for its start."""
        cell = stay.cell
        self._probation.note_used(target)
        move = Move(stay, target)
        move.start()
        await move.over.wait()
        try:
            async with asyncio.timeout(PATIENCE_S):
                await wait_until_ready(cell)
        except TimeoutError:
            self._note_slow_start(cell)
        if cell.node == target.node:
            self._postponed.forget(cell)
        elif cell in self._cells and not target.is_gone:
            self._postponed.note_failure(cell, self._system.clock())

    def _note_slow_start(self, cell: RemoteCell) -> None:
        if cell.stay is not None:
            self._slow_starts.append(cell.stay)
            _logger.warning(
                "%s: %s has not started on %s after %g s; rebalancing skips that host until it has",
                self._system.name,
                cell.path,
                cell.stay.host.node,
                PATIENCE_S,
            )

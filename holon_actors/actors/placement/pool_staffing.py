"""Gives a pool with `size=PerNode(n)` its workers on each eligible host, as hosts come and go.

Each worker is a remote child that is tied to its *host*, the node that runs its instance. The
docstring of `kernel.pools` defines the other terms.
"""

import asyncio
import itertools
from collections.abc import Collection

from holon_actors.actors.errors import NodeUnreachable
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.events import ActorFailed
from holon_actors.actors.kernel.pools import backlog
from holon_actors.actors.kernel.pools.delivery import Delivery, PoolPhase
from holon_actors.actors.kernel.pools.pool_cell import PoolCell, PoolSettings
from holon_actors.actors.kernel.pools.ref import PerNode
from holon_actors.actors.kernel.pools.staffing import PoolWorker, Staffing
from holon_actors.actors.kernel.supervision import Directive
from holon_actors.actors.placement import wire
from holon_actors.actors.placement.cell import Pin, RemoteCell, check_remote
from holon_actors.actors.placement.host_link import HostLink
from holon_actors.actors.placement.hosts import MANY_HOSTS
from holon_actors.actors.placement.spec import Remote
from holon_actors.errors import ConfigError


class NodeStaffing(Staffing):
    """The workers of a pool with `PerNode`."""

    follows_hosts = True

    def __init__(
        self, spec: Remote, pool: PoolCell, settings: PoolSettings, delivery: Delivery
    ) -> None:
        super().__init__(pool, settings, delivery)
        system = pool.system
        # The workers are spawned later, when nobody could catch an error, so they are checked now.
        check_remote(system, spec, settings.cls)
        self._packed_arguments = wire.packed_arguments(system, settings.args, settings.kwargs)
        self._spec = spec
        # The host of each worker that has not ended, and the worker's number on that host.
        self._places: dict[Cell, tuple[HostLink, int]] = {}
        self._staffed: dict[HostLink, None] = {}  # The hosts that have been given their workers.
        self._is_update_due = False
        self._batch_timer: asyncio.TimerHandle | None = None
        self._hosts = system._placement.hosts(spec, settings.cls, pool)
        self._hosts.listeners[self._on_hosts_changed] = None

    def close(self) -> None:
        if self._batch_timer is not None:
            self._batch_timer.cancel()
        del self._hosts.listeners[self._on_hosts_changed]
        self._hosts.release(self._pool)

    # --- hosts ---

    def _list_eligible_hosts(self) -> Collection[HostLink]:
        """Return the hosts that take new workers now."""
        if self.members:
            return self._hosts.eligible().values()
        # The pool has no worker yet, so wait until all candidate hosts have replied. Otherwise the
        # quickest host alone would get the waiting messages, whatever their keys, and the waiting
        # broadcasts.
        if not self._hosts.is_settled:
            return ()
        hosts = self._hosts.eligible().values()
        if not hosts:
            self._hosts.warn_of_none()
        return hosts

    def _on_hosts_changed(self) -> None:
        if self.members and self._has_many_hosts():
            self._start_batch()
        else:
            self._update_soon()

    def _has_many_hosts(self) -> bool:
        # A lost host is no candidate once it is suspect, but its workers may end only later.
        return max(self._hosts.candidate_count, len(self._staffed)) > MANY_HOSTS

    def _start_batch(self) -> None:
        """Adapt the pool after a short time, once for all new and lost hosts and workers."""
        if self._batch_timer is None:
            system = self._pool.system
            self._batch_timer = system.loop.call_later(
                self._hosts.batch_s, self._finish_batch, context=system._context.copy()
            )

    def _finish_batch(self) -> None:
        self._batch_timer = None
        if self._pool.stop_reason is None:
            self.update_routing()
            self._update_soon()

    def _update_soon(self) -> None:
        """Adapt the pool in a later callback, as the hosts or the workers may have changed."""
        if not self._is_update_due:
            self._is_update_due = True
            system = self._pool.system
            system.loop.call_soon(self._update, context=system._context.copy())

    def _update(self) -> None:
        """Give workers to the eligible hosts that have none yet, and share out the backlog."""
        pool = self._pool
        self._is_update_due = False
        if pool.stop_reason is not None or self._delivery.phase is PoolPhase.DRAINED:
            return
        if self.members:
            self._staffed = {host: None for host in self._staffed if not host.is_gone}
        else:
            # The pool has no worker left, so even hosts whose workers have stopped get new ones.
            self._staffed = {}
        try:
            self._staff([host for host in self._list_eligible_hosts() if host not in self._staffed])
        except Exception as error:  # noqa: BLE001  # `spawn` has no caller here to raise it to.
            pool._publish_failure(ActorFailed(pool, error, None, Directive.RESUME))
        self._delivery.share_backlog()

    def update_routing(self) -> None:
        if self._delivery.is_shared and self._batch_timer is None:
            # The workers of a host come and go together, and the backlog moves once for all. A
            # batch that has started ends with that update anyway.
            self._update_soon()
        super().update_routing()

    def expects_replacement(self, cell: Cell) -> bool:
        host, _ = self._places[cell]
        return host.is_gone

    def outlasts_failed_start(self, cell: Cell) -> bool:
        return isinstance(cell, RemoteCell) and cell.waits_for_host()

    # --- size ---

    def check_size(self, where: str, size: object) -> int:
        if not isinstance(size, PerNode):
            raise ConfigError(
                f"{where}(size={size!r}): this pool follows its hosts; write PerNode({size!r})"
            )
        return size.count

    def _list_surplus(self) -> list[Cell]:
        surplus = []
        for cell in self.members:
            _, number = self._places[cell]
            if number >= self._size:
                surplus.append(cell)
        return surplus

    def fill(self, *, is_deferred: bool = False) -> None:
        hosts = dict.fromkeys((*self._staffed, *self._list_eligible_hosts()))
        self._staff([host for host in hosts if not host.is_gone])

    def _staff(self, hosts: list[HostLink]) -> None:
        """Give each host the workers that it lacks."""
        if not hosts:
            return
        present = {self._places[cell]: cell for cell in (*self.removed, *self.members)}
        all_names = (f"worker-{number}" for number in itertools.count(1))
        free_names = (name for name in all_names if self._pool._child(name) is None)
        try:
            for host in hosts:
                self._staffed[host] = None
                for number in range(self._size):
                    cell = present.get((host, number))
                    if cell is None:
                        self._add_worker(host, number, next(free_names))
                    elif cell in self.removed:
                        self._admit(self.removed[cell])
        finally:
            self.update_routing()

    def _add_worker(self, host: HostLink, number: int, name: str) -> None:
        pin = Pin(host, self, self._packed_arguments)
        cell = self._spawn(name, self._pool.system._placement.cell_kind(self._spec, pin))
        self._places[cell] = (host, number)
        self.starting[cell] = None
        # "consistent-hash" assigns keys by this name, so they follow the node and the number there.
        self._admit(PoolWorker(cell, f"{host.node}/{number}"))

    # --- the life of a worker ---

    def note_ready(self, cell: Cell) -> None:
        """Give a worker its share of the messages, as it has started."""
        if cell not in self.starting:
            return
        del self.starting[cell]
        if self.starting and self._hosts.candidate_count > MANY_HOSTS:
            self._start_batch()
        else:
            self.update_routing()

    def dismiss(self, cell: Cell) -> None:
        """Treat a worker as ending, although it still finishes its work on a host that leaves."""
        worker = self.members.pop(cell, None)
        if worker is not None:
            self.ending[cell] = worker
            self.update_routing()

    def forget(self, cell: Cell) -> bool:
        if cell in self.members:
            self.ending[cell] = self.members[cell]
        return super().forget(cell)

    def note_ended(self, cell: Cell) -> None:
        """Take the pool's messages from a worker that has just ended, and still has its mailbox."""
        host, _ = self._places.pop(cell)
        self.ending.pop(cell, None)
        self.starting.pop(cell, None)
        lost = None
        if host.is_gone and not host.is_leaving:
            lost = NodeUnreachable(cell.address, f"the link to its host {host.node} is lost")
        self._on_hosts_changed()
        backlog.take_back(self._pool, self, self._delivery, cell, lost)

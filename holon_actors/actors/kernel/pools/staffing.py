"""Keeps the workers of a pool: adds them up to its size, and removes those that exceed it.

A worker that `resize` removes gets no further message, and stops when it has nothing left to do.
The package's docstring defines the terms.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from itertools import count, islice
from typing import TYPE_CHECKING, Any, ClassVar

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.flags import HELD
from holon_actors.actors.kernel.handlers import find_concurrent_method
from holon_actors.actors.kernel.lifecycle import spawning
from holon_actors.actors.kernel.lifecycle.ordering import restart_in_order
from holon_actors.actors.kernel.lifecycle.stop_limit import DEFAULT_S
from holon_actors.actors.kernel.pools.ref import PerNode, is_count
from holon_actors.actors.kernel.reasons import STOPPED
from holon_actors.errors import ConfigError

if TYPE_CHECKING:
    from holon_actors.actors.kernel.pools.delivery import Delivery
    from holon_actors.actors.kernel.pools.pool_cell import PoolCell, PoolSettings

# The shortest and the longest time between two checks whether a removed worker is idle.
IDLE_CHECK_S = 0.02
_IDLE_CHECK_MAX_S = 1.0


@dataclass(slots=True, eq=False, repr=False)
class PoolWorker:
    """A worker, with its name and load for `routing`."""

    cell: Cell
    name: str
    over_limit_at: float = -math.inf  # When the worker last exceeded its restart limit.
    removed_at: float = math.inf  # When `resize` removed the worker.
    # A timeout for each `send` that waits for space in this mailbox. Expiring it ends the wait.
    waits: dict[asyncio.Timeout, None] = field(default_factory=dict)

    @property
    def load(self) -> int:
        return self.cell.load

    def is_idle(self, now: float) -> bool:
        """Return whether stopping this removed worker would lose nothing.

        Work of `pipe_to_self` delays the stop by at most `DEFAULT_S` seconds after the removal.
        """
        cell = self.cell
        if cell.has_work or self.waits or cell.has_waiting_senders:
            return False
        return not cell._has_pipes() or now - self.removed_at >= DEFAULT_S


class Removal:
    """The result of `resize`. Awaiting it, which is optional, waits for the removed workers."""

    def __init__(self, pool: PoolCell, staffing: Staffing) -> None:
        self._members = staffing.members
        self._cells = [cell for cell in pool.child_cells if cell not in self._members]

    def __await__(self) -> Generator[Any]:
        for cell in self._cells:
            # A later `resize` may make the worker a member again.
            while not cell.has_stopped and cell not in self._members:
                yield from asyncio.sleep(IDLE_CHECK_S).__await__()


class Staffing:
    """The workers of a pool whose size is a number. A subclass has those of `PerNode`."""

    follows_hosts: ClassVar[bool] = False

    def __init__(self, pool: PoolCell, settings: PoolSettings, delivery: Delivery) -> None:
        self._pool = pool
        self._delivery = delivery
        self._settings = settings
        self._size = self.check_size("spawn_pool", settings.size)
        self._idle_check: asyncio.TimerHandle | None = None
        self.members: dict[Cell, PoolWorker] = {}
        self.removed: dict[Cell, PoolWorker] = {}  # Removed by `resize`, but not stopped yet.
        self.unable: dict[Cell, None] = {}
        # Only workers that follow their hosts are listed in these two.
        self.starting: dict[Cell, None] = {}  # The workers that have never been ready.
        self.ending: dict[Cell, PoolWorker] = {}  # The former members that have not ended yet.

    def check_size(self, where: str, size: Any) -> int:
        """Return the number in a size. Raises `ConfigError` if this pool cannot have that size."""
        if isinstance(size, PerNode):
            raise ConfigError(f"{where}(size={size!r}): a pool of a fixed size takes a number")
        if not is_count(size):
            raise ConfigError(f"{where}(size={size!r}): must be at least 1")
        return int(size)

    def resize(self, size: int) -> None:
        """Remove the members beyond `size`, or add the missing ones."""
        self._size = size
        now = self._pool.system.clock()
        for cell in self._list_surplus():
            worker = self.removed[cell] = self.members.pop(cell)
            worker.removed_at = now
        self.fill()
        if self.removed:
            self._check_removed_later()

    def _list_surplus(self) -> list[Cell]:
        """Return the members that exceed the requested size, youngest first."""
        surplus = list(self.members)[self._size :]
        return surplus[::-1]

    def fill(self, *, is_deferred: bool = False) -> None:
        """Add workers up to the requested size.

        "consistent-hash" assigns keys by the names of the workers, so each new worker takes the
        first free name. With `is_deferred`, a constructor's error is not raised here, but counts as
        a failure of that worker.
        """
        taken = {worker.name for worker in self.members.values()}
        removed = {worker.name: worker for worker in self.removed.values()}
        all_names = (f"worker-{number}" for number in count(1))
        free_names = (name for name in all_names if name not in taken)
        missing = max(self._size - len(self.members), 0)
        try:
            for name in islice(free_names, missing):
                worker = removed.get(name)
                if worker is None:
                    # An earlier worker may still be stopping under this name. The new actor then
                    # gets a generated name, and uses this one only for routing.
                    actor_name = name if self._pool._child(name) is None else None
                    worker = PoolWorker(self._spawn(actor_name, is_deferred=is_deferred), name)
                self._admit(worker)
        finally:
            self.update_routing()

    def _spawn(
        self,
        name: str | None,
        kind: Callable[..., Cell] | None = None,
        *,
        is_deferred: bool = False,
    ) -> Cell:
        pool = self._pool
        settings = self._settings
        options = spawning.Options(
            name, settings.mailbox, settings.dispatcher, None, kind, is_deferred
        )
        cell = spawning.spawn(pool, settings.cls, settings.args, settings.kwargs or None, options)
        if pool.has_flag(HELD):
            cell.pause(HELD)
        if is_deferred:
            restart_in_order([cell])
        else:
            cell.wait_constructed()
        return cell

    def _admit(self, worker: PoolWorker) -> None:
        """Make a member of a worker that is new, or that `resize` has removed."""
        self.removed.pop(worker.cell, None)
        worker.removed_at = math.inf
        if worker.cell.stop_reason is None:
            self.members[worker.cell] = worker
        self._delivery.admit(worker.cell)

    def update_routing(self) -> None:
        """Have the messages follow a change of the members."""
        self._delivery.update_routing()

    def forget(self, cell: Cell) -> bool:
        """Drop a worker that has started to stop. Return whether it was a member."""
        self.removed.pop(cell, None)
        self.unable.pop(cell, None)
        if not self.removed and self._idle_check is not None:
            self._idle_check.cancel()
            self._idle_check = None
        return self.members.pop(cell, None) is not None

    def _check_removed_later(self) -> None:
        """Schedule the next check for idle removed workers. The checks slow down over time."""
        system = self._pool.system
        if self._idle_check is not None:
            self._idle_check.cancel()
        waited_s = system.clock() - max(worker.removed_at for worker in self.removed.values())
        delay_s = min(max(waited_s / 10, IDLE_CHECK_S), _IDLE_CHECK_MAX_S)
        self._idle_check = self._pool.dispatcher.call_later(delay_s, self._stop_idle_removed)

    def _stop_idle_removed(self) -> None:
        self._idle_check = None
        now = self._pool.system.clock()
        for cell, worker in tuple(self.removed.items()):
            if not worker.is_idle(now):
                continue
            is_remote_and_active = cell.node is not None and cell._has_pipes()
            if is_remote_and_active and find_concurrent_method(self._settings.cls) is not None:
                # A host reports concurrent calls as pipes. This stop gives them all their time.
                cell.lifecycle.request_stop()
            else:
                cell.lifecycle.stop(STOPPED)
        if self.removed:
            self._check_removed_later()

    def expects_replacement(self, cell: Cell) -> bool:
        """Return whether the pool goes on although its last worker stops, as a host may join."""
        return False

    def outlasts_failed_start(self, cell: Cell) -> bool:
        """Return whether the pool goes on although no worker can start, as it expects a host."""
        return False

    def close(self) -> None:
        """Release what the staffing holds, as the pool has ended."""

"""The order of starts and restarts: children stop from the last to the first, and then start from
the first to the last, each when the previous one is ready.

An `OrderedRestart` owns an actor until it starts the new instance (`OrderRecord.restart`). A later
one takes the actor over in whatever phase it is, and the earlier one then skips it. The first
start of a `Supervisor`'s children is a restart of actors that have no instance yet.

Actors that wait for each other could block this order until a time limit. `note_request` and
`waits_in_vain` recognize the usual cases at once.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.cell_base import CellBase
from holon_actors.actors.kernel.cells.flags import BUSY, WAITING
from holon_actors.actors.kernel.cells.rare_fields import Phase
from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.running import running_cell

if TYPE_CHECKING:
    import asyncio

    from holon_actors.actors.kernel.cells.cell import Cell


class OrderedRestart:
    """Replaces the instances of some siblings. `retire` and `start` initiate that for one."""

    def __init__(
        self,
        cells: Sequence[Cell],
        delay_s: float,
        *,
        retire: Callable[[Cell], None],
        start: Callable[[Cell], None],
    ) -> None:
        system = cells[0].system
        self._cells = cells
        self._loop = system.loop
        self._start_at = self._loop.time() + delay_s
        self._retire = retire
        self._start = start
        self._take_over()

    def _take_over(self) -> None:
        """Own the actors, and let them take no further message. Those before a busy one continue,
        as its handler may need them.
        """
        may_pause = True
        for cell in reversed(self._cells):
            order = cell._order
            if order.restart is not None:  # its backoff still applies
                self._start_at = max(self._start_at, order.restart._start_at)
            order.restart = self
            order.notify_observers()
            if may_pause or cell._state is not State.RUNNING:
                cell._flags |= WAITING
            may_pause = may_pause and not cell._flags & BUSY

    def _owns(self, cell: Cell) -> bool:
        return cell._order.restart is self and cell._state is not State.STOPPED

    def _has_old_instance(self, cell: Cell) -> bool:
        return self._owns(cell) and cell._lifecycle.phase is not Phase.RETIRED

    async def run(self, first: Cell | None = None) -> None:
        """Do the restart. With `first`, no actor starts before that one is ready."""
        for cell in reversed(self._cells):
            if self._has_old_instance(cell):
                self._retire(cell)
                await self._wait_while(cell, self._has_old_instance)
        if self._start_at > self._loop.time():
            for cell in self._cells:
                if not await self._wait_while(cell, self._owns, self._start_at):
                    break
        previous = first
        for cell in self._cells:
            if previous is not None and self._owns(cell):
                await self._wait_until_ready(previous, cell)
            if self._owns(cell) and _may_start(cell):
                self._start(cell)
            if cell.is_alive:
                previous = cell

    async def _wait_until_ready(self, cell: Cell, following: Cell) -> None:
        """Wait for an actor, and for the children of a `Supervisor`, each for a limited time."""
        assert cell._parent is not None
        timeout_s = cell._parent._order.start_timeout_s
        is_awaited = partial(self._delays, following)
        lifecycle = cell._lifecycle
        before = (lifecycle.generation, lifecycle.phase)
        if not await self._wait_while(cell, is_awaited, self._loop.time() + timeout_s):
            cell.system._log.start_overdue(cell, f"is not ready after {timeout_s:g} s")
            if (
                lifecycle.generation,
                lifecycle.phase,
            ) == before:  # a newer instance has not had its time yet
                cell._order.is_start_overdue = True
        if cell._cls._orders_children:
            for child in cell._ordered_children():
                # A child that was stopped meanwhile has a successor of the same name.
                successor = (cell._children or {}).get(child._name or child._uid)
                await self._wait_until_ready(successor or child, following)

    def _delays(self, following: Cell, cell: Cell) -> bool:
        is_starting = cell.is_alive and not _is_running(cell)
        return is_starting and not cell._order.is_start_overdue and self._owns(following)

    async def _wait_while(
        self, cell: Cell, holds: Callable[[Cell], bool], deadline: float = math.inf
    ) -> bool:
        """Wait until a condition about an actor no longer holds. Returns False at the deadline."""
        rare = cell._uncommon()
        is_late = False

        def expire() -> None:
            nonlocal is_late
            is_late = True
            rare.order.notify_observers()

        if not holds(cell):
            return True
        timer = None if deadline == math.inf else self._loop.call_at(deadline, expire)
        try:
            while holds(cell) and not is_late:
                await next_change(cell)
        finally:
            if timer is not None:
                timer.cancel()
        return not holds(cell)


def set_position(cell: Cell, position: int) -> None:
    """Give the child of a `Supervisor` its place in the list."""
    cell._order.position = position


def succeed(new: Cell, old: Cell) -> None:
    """Give a top-level actor the place of the one that it replaces, for the order of stops."""

    def place(cell: Cell) -> float:
        return cell._uid if cell._rare is None else min(cell._uid, cell._order.position)

    assert new._parent is not None
    siblings = new._parent._children
    assert siblings is not None
    new._order.position = place(old)
    for key in [key for key, each in siblings.items() if place(each) > place(new)]:
        siblings[key] = siblings.pop(key)


def set_start_timeout(cell: Cell, seconds: float) -> None:
    """Set how long each child of an actor may delay the start of the next."""
    cell._order.start_timeout_s = seconds


def leave_order(cell: Cell) -> None:
    """Take an actor out of its ordered restart, as it starts or has ended."""
    cell._order.restart = None
    cell._order.is_start_overdue = False
    cell._flags &= ~WAITING


def next_change(cell: Cell) -> asyncio.Future[None]:
    """Return a future that is resolved when the state or the readiness of an actor changes."""
    changed = cell.system.loop.create_future()
    cell._order.observers += (changed,)
    return changed


def _may_start(cell: Cell) -> bool:
    """Return False for an actor that stops, or that an ancestor is about to stop."""
    for each in _line(cell):
        if each._flags & BUSY and each._current is not None:
            return True  # this ancestor first finishes its handler, which may need the actor
        if each._reason or each._lifecycle.stops_children:
            return False
    return True


def _is_running(cell: Cell) -> bool:
    is_running = cell._state is State.RUNNING and cell._order.restart is None
    return is_running and not cell._starts_children_elsewhere()


def is_ready(cell: Cell) -> bool:
    """Return whether an actor has started, and for a `Supervisor` also its children."""
    children = (cell._children or {}).values() if cell._cls._orders_children else ()
    return _is_running(cell) and all(map(is_ready, children))


async def wait_until_ready(cell: Cell) -> None:
    """Wait until `is_ready`, or until the actor stops."""
    while cell.is_alive and (starting := _first_not_ready(cell)) is not None:
        await next_change(starting)


def _first_not_ready(cell: Cell) -> Cell | None:
    """Return the actor that keeps `cell` from being ready: a descendant, or `cell` itself."""
    children = cell._ordered_children() if cell._cls._orders_children else ()
    for child in children:
        if (found := _first_not_ready(child)) is not None:
            return found
    return None if is_ready(cell) else cell


def _line(cell: Cell) -> Iterator[Cell]:
    """Yield an actor and its ancestors."""
    ancestor: Cell | None = cell
    while ancestor is not None:
        yield ancestor
        ancestor = ancestor._parent


def _restarts_with(cell: Cell, target: Cell) -> bool:
    """Return whether the restart of `target` also replaces or stops `cell`."""
    if target.is_guest:  # the `OrderedRestart` is at its home
        return target._lifecycle.phase is Phase.RETIRING and target._is_above(cell)
    restart = None if target._rare is None else target._rare.order.restart
    return restart is not None and any(
        each._rare is not None and each._rare.order.restart is restart for each in _line(cell)
    )


def waits_in_vain(cell: Cell) -> bool:
    """Return whether the handler of an actor that is to stop waits in `ask` or `send` for an actor
    that continues only afterwards.
    """
    return cell._awaited is not None and is_in_vain(cell, cell._awaited)


def is_in_vain(cell: Cell, target: Cell) -> bool:
    """Return whether `target` continues only after the instance of `cell` has stopped."""
    return _restarts_with(cell, target) and target._state is not State.RUNNING


def continue_awaited(cell: Cell) -> None:
    """Let a healthy actor handle messages until its turn to stop, if the handler of one that stops
    before it already waits for it.
    """
    target = cell._awaited
    if target is not None and _restarts_with(cell, target) and target._state is State.RUNNING:
        _continue(target)


def note_request(target: Cell, sender: Any) -> None:
    """Note that a caller is about to wait in `ask` or `send` for an actor that is WAITING. Raises
    `ActorStopped` if that actor continues only after the caller has stopped.
    """
    caller: Any = running_cell(target.system) or sender
    if not isinstance(caller, CellBase) or caller is target:
        return
    _note_request_of(caller, target)  # type: ignore[arg-type]  # every `CellBase` is a `Cell`


def _note_request_of(caller: Cell, target: Cell) -> None:
    is_ending = caller.is_ending
    if _restarts_with(caller, target):
        if target._state is State.RUNNING:  # the old instance serves until its turn
            target.system._on_loop(_continue, target)
        elif is_ending:
            raise target._restarted_error()
    elif not is_ending and target._lifecycle.phase is Phase.RETIRED:
        target.system._on_loop(_stop_waiting_for, caller, target)


def _continue(cell: Cell) -> None:
    if cell._lifecycle.phase is Phase.ACTIVE:
        cell._flags &= ~WAITING
        cell._reschedule()


def _stop_waiting_for(caller: Cell, target: Cell) -> None:
    """Let `target` start, if it waits until `caller` or an ancestor of that is ready."""
    parent = target._parent
    if parent is None or not parent._is_above(caller):
        return
    for cell in _line(caller):
        if cell is parent:
            return
        order = cell._order
        if cell._state in (State.STARTING, State.RESTARTING) and not order.is_start_overdue:
            cell.system._log.start_overdue(cell, f"waits for {target.path} while it starts")
            order.is_start_overdue = True
            order.notify_observers()

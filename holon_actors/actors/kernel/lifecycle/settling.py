"""Waits until actors have handled the program's tells, and those that these cause.

The actors run as usual meanwhile, so their order does not matter. Some never fall idle, as when two
pass a ball. So the wait has at most `ROUNDS_MAX` *rounds*. A round lasts until each actor with
tells has finished what it had at the round's start. Asks, timers, pipes, streams and an actor's
messages to itself are no reason to wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from holon_actors.actors.kernel.inspection.backlog import activity_of, is_idle, unread_items, walk
from holon_actors.actors.kernel.inspection.tells import find_component, is_tell_of_program

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.calls import Call
    from holon_actors.actors.kernel.cells.cell import Cell

ROUNDS_MAX = 16

# Handling a message notifies nobody, as that would slow down each one. So a round polls.
_POLL_MIN_S = 0.0005
_POLL_MAX_S = 0.02


class _Backlog:
    """The work that an actor has at the start of a round."""

    def __init__(self, cell: Cell) -> None:
        self._cell = cell
        self._calls = _list_told_calls(cell)
        activity = activity_of(cell)
        self._last_number = activity.processed + activity.unread

    def is_finished(self) -> bool:
        cell = self._cell
        if cell.has_stopped:
            return True
        if any(call.is_running for call in self._calls):
            return False
        activity = activity_of(cell)
        is_handling = activity.message is not None and not activity.calls
        finished_count = activity.processed - (is_handling or cell.current_item is not None)
        return finished_count >= self._last_number or not _has_tells(cell)


class Settling:
    """One wait for the actors at and below `root`. It ends early once `is_over` returns True."""

    def __init__(self, root: Cell, is_over: Callable[[], bool]) -> None:
        self._root = root
        self._is_over = is_over
        self._is_exact = True  # No actor of the last round could run while it was inspected.

    async def run(self) -> bool:
        """Return whether the actors have no tell left. For idle ones, this does not suspend."""
        for _ in range(ROUNDS_MAX):
            if not await self.run_round():
                return True
            if self._is_over():
                return False
        return False

    async def run_round(self) -> bool:
        """Wait for one round. Return whether there was work."""
        # A thread or a process may tell an actor that has just been inspected, and then fall idle.
        return await self._wait_for_backlogs() or (
            not self._is_exact and await self._wait_for_backlogs()
        )

    async def _wait_for_backlogs(self) -> bool:
        backlogs = []
        rounds_elsewhere = []
        for cell in walk(self._root):
            if not is_idle(cell) and _has_work(cell):
                cell.note_settling()
                backlogs.append(_Backlog(cell))
            if cell.has_children_elsewhere and _is_of_user(cell):
                rounds_elsewhere.append(cell._start_round_elsewhere())
        self._is_exact = not (rounds_elsewhere or self._root.system._threads.alive())
        for backlog in backlogs:
            await self._poll(backlog.is_finished)
        for other_round in rounds_elsewhere:
            await self._poll(other_round.done)
        return bool(backlogs) or not all(map(_was_without_work, rounds_elsewhere))

    async def _poll(self, condition: Callable[[], bool]) -> None:
        delay_s = 0.0
        while not (condition() or self._is_over()):
            await asyncio.sleep(delay_s)
            delay_s = min(1.2 * delay_s + _POLL_MIN_S, _POLL_MAX_S)


def _was_without_work(other_round: asyncio.Future[bool]) -> bool:
    return other_round.done() and not other_round.result()


def _is_of_user(cell: Cell) -> bool:
    component = find_component(cell)
    return component is None or component.has_keyed_children


def _has_work(cell: Cell) -> bool:
    return _is_of_user(cell) and (bool(_list_told_calls(cell)) or _has_tells(cell))


def _has_tells(cell: Cell) -> bool:
    """Return whether an actor handles a tell of the program, or has an unread one."""
    # A thread moves an item from the queue to `current_item`, so the queue is read first.
    items = (*unread_items(cell), _get_current_item(cell), *cell._list_items_in_flight())
    return any(item is not None and is_tell_of_program(item, cell) for item in items)


def _get_current_item(cell: Cell) -> object:
    guard = cell.state_guard
    return None if guard is not None and guard.handles_stored_work else cell.current_item


def _list_told_calls(cell: Cell) -> list[Call]:
    return [call for call in cell.calls.running if is_tell_of_program(call.envelope, cell)]

"""Finds and ends the work that keeps an actor from stopping, for code that stops actors by itself.

A *cell* is the kernel's object for one actor. A *call* is a run of a concurrent method.
"""

from __future__ import annotations

from collections.abc import Iterable

from holon_actors.actors.kernel.actor import Timer
from holon_actors.actors.kernel.cells.calls import get_running_calls
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.inspection.backlog import since, walk
from holon_actors.actors.kernel.lifecycle import transitions
from holon_actors.actors.kernel.lifecycle.shutdown_limit import cancel_task, has_cancelled_task
from holon_actors.actors.kernel.mailbox import (
    opened,
)
from holon_actors.actors.kernel.reasons import STOPPED
from holon_actors.actors.kernel.redelivery import is_drain_marker
from holon_actors.actors.kernel.streams.messages import is_reader


def has_open_work(root: Cell) -> bool:
    """Return whether an actor or one below it has a message, call, reply or pipe to finish."""
    if root._rare is None and not root._children:  # This saves the walk for most idle actors.
        return root.load > 0
    return any(
        cell.has_work or (cell._rare is not None and cell._has_handler_pipes())
        for cell in walk(root)
    )


def list_single_timers(cell: Cell) -> list[Timer]:
    """Return the timers of an actor that are to fire once, and have yet to."""
    if cell._rare is None:
        return []
    return [
        timer for timer in cell._rare.timers if isinstance(timer, Timer) and timer._every_s is None
    ]


def stop_promptly(cell: Cell) -> None:
    """Stop an actor within its time limit. An idle one begins at once, and not in its next turn."""
    is_plain = cell._idle and not cell._children and cell._rare is None
    transitions.stop(cell, STOPPED)
    if is_plain:
        transitions.advance(cell)


def cancel_long_work(cell: Cell, started_before: float) -> None:
    """Cancel the calls and the stream of an actor that have begun before a time."""
    for call in list(get_running_calls(cell)):
        if call.started_at < started_before:
            call.cancel()
    if cell._task is None or cell._current is None or has_cancelled_task(cell):
        return
    sender = opened(cell._current)[1]  # The item may be a marker, which has four parts.
    if is_reader(sender) and since(cell) < started_before:
        cancel_task(cell)


def drain_awaits_cancelled_calls(cell: Cell) -> bool:
    """Return whether a drain has handled its messages, and all calls that remain are cancelled."""
    calls = get_running_calls(cell)
    if not calls or not all(call.is_cancelled for call in calls):
        return False
    return is_drain_marker(next(iter(cell._queue or ()), None))


def abort_lifespans(cells: Iterable[Cell]) -> None:
    """Cancel the code after the `yield` of `started`, and each wait of its `finally` blocks."""
    for cell in cells:
        if cell._rare is not None:
            for lifespan in cell._rare.lifespans:
                lifespan.abort()

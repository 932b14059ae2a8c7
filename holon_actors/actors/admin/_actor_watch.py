"""Follows all actors of a system for the clients that show them live.

One walk serves all clients that ask while it goes on. The table is dropped when no client has asked
for a while. As for `ListActors`, the actors pay nothing, and the walk lets others run in between.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Hashable, Iterator
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from holon_actors.actors.admin._actor_list import state_of
from holon_actors.actors.admin._detail import class_name_of
from holon_actors.actors.admin._processes import ProcessRows
from holon_actors.actors.admin.change_table import ChangeTable
from holon_actors.actors.admin.messages import ActorRow
from holon_actors.actors.admin.watch_messages import ActorChanges, GetActorChanges
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.inspection.backlog import (
    current_message,
    oldest_arrival,
    since,
    walk,
)

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


_SLICE = 500
_ROWS_MAX = 20_000
_IDLE_S = 90.0  # longer than the longest pause of a dashboard

_STATM = Path("/proc/self/statm")


class ActorWatch:
    """The actors of a system as a table of changes."""

    def __init__(self, system: ActorSystem, rows_max: int = _ROWS_MAX) -> None:
        self._system = system
        self._rows_max = rows_max
        self._inside = ProcessRows(rows_max)
        self._turn = asyncio.Lock()
        self._table: ChangeTable | None = None
        self._name = ""
        # No other system has it, also if it runs at the same address or in this process later.
        self._prefix = f"{os.getpid()}-{int(system.clock() * 1e6)}"
        self._tables = 0
        self._total = 0
        self._walks = 0
        self._started_at = 0.0  # the last walk
        self._took_s = 0.0
        self._asked = 0.0
        self._timer: asyncio.TimerHandle | None = None

    async def changes(self, request: GetActorChanges) -> ActorChanges:
        """Return the changes since the client's last request."""
        clock = self._system.clock
        self._asked = clock()
        walks = self._walks
        async with self._turn:
            table = self._table or self._open()
            if self._walks == walks:  # else one has started since the request came
                self._walks += 1
                self._started_at = clock()
                await self._look(table)
            known = request.revision if request.table == self._name else 0
            return self._answer(table, self._name, known)

    def all_actors(self) -> ActorChanges:
        """Return all actors at once. Another thread asks so while the event loop is blocked."""
        table = ChangeTable()
        for _ in self._slices(table, []):
            pass
        table.end()
        self._started_at = self._system.clock()
        return self._answer(table, f"{self._prefix}.blocked", 0)

    def _answer(self, table: ChangeTable, name: str, known: int) -> ActorChanges:
        found = table.changes(known)
        return ActorChanges(
            table=name,
            revision=found.revision,
            whole=found.whole,
            now=round(self._started_at, 3),
            took_s=self._took_s,
            total=self._total,
            counts=asdict(self._system.statistics()),
            added=found.added,
            changed=found.changed,
            removed=found.removed,
            usage=process_usage(),
        )

    async def find(self, kinds: list[str]) -> dict[str, list[str]]:
        """Return the paths of the actors of some classes, by class."""
        found: dict[str, list[str]] = {kind: [] for kind in kinds}
        lists: dict[type, list[str] | None] = {}  # names of classes are made once
        for count, cell in enumerate(self._cells(), start=1):
            if count % _SLICE == 0:
                await asyncio.sleep(0)
            kind = cell.actor_class
            if kind not in lists:
                lists[kind] = found.get(f"{kind.__module__}.{kind.__qualname__}")
            paths = lists[kind]
            if paths is not None:
                paths.append(cell.local_path)
        return found

    def close(self) -> None:
        """Forget all rows."""
        self._table = None
        self._inside.close()
        if self._timer is not None:
            self._timer.cancel()

    def _open(self) -> ChangeTable:
        self._tables += 1
        self._name = f"{self._prefix}.{self._tables}"
        self._table = table = ChangeTable()
        self._timer = self._system.loop.call_later(_IDLE_S, self._expire)
        return table

    def _expire(self) -> None:
        left_s = self._asked + _IDLE_S - self._system.clock()
        if left_s > 0:
            self._timer = self._system.loop.call_later(left_s, self._expire)
        elif not self._turn.locked():
            self._table = self._timer = None
        else:
            self._timer = self._system.loop.call_later(_IDLE_S, self._expire)

    def _cells(self) -> Iterator[Cell]:
        for root in (self._system._user, self._system._own):
            if root is not None:
                yield from walk(root)

    async def _look(self, table: ChangeTable) -> None:
        """Bring the table up to date."""
        clock = self._system.clock
        resumed = clock()
        took_s = 0.0  # without the turns of others
        processes: list[Cell] = []
        for _ in self._slices(table, processes):
            took_s += clock() - resumed
            await asyncio.sleep(0)
            resumed = clock()
        self._took_s = took_s + clock() - resumed
        for process, (rows, at) in (await self._inside.refresh(processes)).items():
            self._total += len(rows)
            _put_inside(table, process, rows[: max(0, self._rows_max - len(table))], at)
        table.end()

    def _slices(self, table: ChangeTable, processes: list[Cell]) -> Iterator[None]:
        """Start an update with the actors of this process, and yield now and then. Beyond the limit
        of rows, the table has only actors with something to do. Adds to `processes` the actors
        whose children are elsewhere.
        """
        table.begin()
        count = 0
        for cell in self._cells():
            count += 1
            if count <= self._rows_max:
                _put(table, cell)
                if cell.has_children_elsewhere:
                    processes.append(cell)
            elif cell.current_item is not None or cell.depth:
                for each in _with_parents(cell):
                    _put(table, each)
            if count % _SLICE == 0:
                yield
        self._total = count


def _with_parents(cell: Cell) -> list[Cell]:
    """Return a cell and those above it, the root first."""
    found = [cell]
    while found[-1].parent_cell is not None:
        found.append(found[-1].parent_cell)
    return found[::-1]


def _put(table: ChangeTable, cell: Cell) -> None:
    restarts = cell.restarts
    state, host = state_of(cell), _host(cell.node)
    if cell.current_item is None and not cell.depth:  # as most actors are
        idle = (state, 0, cell.processed, restarts, "", None, None, *host)
        table.put(cell.uid, idle, lambda: _fixed(table, cell))
        return
    message: Any = current_message(cell)
    oldest = oldest_arrival(cell)
    values = (
        state,
        cell.depth,
        cell.processed,
        restarts,
        "" if message is None else type(message).__name__,
        None if message is None else round(since(cell), 3),
        None if oldest is None else round(oldest, 3),
        *host,
    )
    table.put(cell.uid, values, lambda: _fixed(table, cell))


def _host(node: str | None) -> tuple[str, ...]:
    return () if node is None else (node,)


def _put_inside(table: ChangeTable, process: Cell, rows: list[ActorRow], at: float) -> None:
    """Put the rows of the actors in a process, whose ages count from the time `at`."""
    keys: dict[str, Hashable] = {process.path: process.uid}
    for row in rows:
        above, _, name = row.path.rpartition("/")
        fixed = (table.number_of(keys.get(above, process.uid)), name, row.kind)
        keys[row.path] = fixed  # another parent or class makes it another actor
        ages = (row.current_age, row.oldest_age)
        times = (None if age is None else round(at - age, 3) for age in ages)
        counts = (row.mailbox_depth, row.processed, row.restarts)
        values = (row.state, *counts, row.current_message or "", *times, *_host(row.node))
        table.put(fixed, values, partial(tuple, fixed))


def _fixed(table: ChangeTable, cell: Cell) -> tuple[int, str, str]:
    parent = cell.parent_cell
    return 0 if parent is None else table.number_of(parent.uid), cell.name, class_name_of(cell)


def process_usage() -> dict[str, float]:
    """Return the CPU time in seconds, of all threads together, and the resident memory."""
    times = os.times()
    return {"cpu_s": times.user + times.system, "memory_bytes": _resident_bytes()}


def _resident_bytes() -> int:
    try:
        return int(_STATM.read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:  # it is not Linux
        import psutil  # noqa: PLC0415  # slow to import

        resident: int = psutil.Process().memory_info().rss
        return resident

"""Follows all actors of a system for clients that show them live, such as the dashboard.

Sending every actor each second would be too much. So each request walks over the actors and updates
a `ChangeTable`, and the client gets only the rows that changed since its last request. One walk
serves all clients that ask while it goes on. It reads the *cells*, the kernel's objects for the
actors, without involving the actors, and yields to the event loop now and then. The table is
dropped when no client has asked for a while.

A row has *fixed* values, which are sent once, and values that change. `ActorChanges` lists both.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Hashable, Iterator
from dataclasses import asdict
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

from holon_actors.actors.admin._actor_list import state_of, walk_keyed_last
from holon_actors.actors.admin._detail import class_name_of
from holon_actors.actors.admin._processes import ProcessRows
from holon_actors.actors.admin.change_table import ChangeTable
from holon_actors.actors.admin.messages import ActorRow
from holon_actors.actors.admin.watch_messages import ActorChanges, GetActorChanges
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.inspection.backlog import (
    activity_of,
    is_idle,
)

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


_SLICE = 500  # The actors that a walk visits before it yields to the event loop.
_ROWS_MAX = 20_000
_IDLE_S = 90.0  # An unused table is kept this long, which exceeds a dashboard's longest pause.

_STATM = Path("/proc/self/statm")


class ActorWatch:
    """The actors of a system as a table of changes."""

    def __init__(self, system: ActorSystem, rows_max: int = _ROWS_MAX) -> None:
        self._system = system
        self._rows_max = rows_max
        self._process_rows = ProcessRows(rows_max)
        self._walk_lock = asyncio.Lock()
        self._table: ChangeTable | None = None
        self._table_name = ""
        # The names of the tables start with this prefix. No other system has the same one, even if
        # it runs later at the same address or in this process.
        self._prefix = f"{os.getpid()}-{int(system.clock() * 1e6)}"
        self._tables = 0  # The number of tables opened so far.
        self._total = 0  # The actors that the last walk found, including those without a row.
        self._walks = 0  # The number of walks started so far.
        self._started_at = 0.0  # When the last walk started.
        self._took_s = 0.0  # How long the last walk occupied the event loop.
        self._asked_at = 0.0  # When a client last asked.
        self._timer: asyncio.TimerHandle | None = None

    async def changes(self, request: GetActorChanges) -> ActorChanges:
        """Return the changes since the client's last request."""
        clock = self._system.clock
        self._asked_at = clock()
        walks_before = self._walks
        async with self._walk_lock:
            table = self._table or self._open()
            # A walk that has started since this request came is fresh enough.
            if self._walks == walks_before:
                self._walks += 1
                self._started_at = clock()
                await self._update(table)
            revision = request.revision if request.table == self._table_name else 0
            return self._answer(table, self._table_name, revision)

    def all_actors(self) -> ActorChanges:
        """Return all actors in one step. Another thread calls this while the loop is blocked."""
        table = ChangeTable()
        for _ in self._slices(table, []):
            pass
        table.end()
        self._started_at = self._system.clock()
        return self._answer(table, f"{self._prefix}.blocked", 0)

    def _answer(self, table: ChangeTable, name: str, revision: int) -> ActorChanges:
        changes = table.changes(revision)
        return ActorChanges(
            table=name,
            revision=changes.revision,
            whole=changes.whole,
            now=round(self._started_at, 3),
            took_s=self._took_s,
            total=self._total,
            counts=asdict(self._system.statistics()),
            added=changes.added,
            changed=changes.changed,
            removed=changes.removed,
            usage=process_usage(),
        )

    async def find(self, kinds: list[str]) -> dict[str, list[str]]:
        """Return the paths of the actors of some classes, by class."""
        paths_by_kind: dict[str, list[str]] = {kind: [] for kind in kinds}
        # This cache saves building the name of a class for each actor.
        paths_by_class: dict[type, list[str] | None] = {}
        for count, cell in enumerate(self._cells(), start=1):
            if count % _SLICE == 0:
                await asyncio.sleep(0)
            kind = cell.actor_class
            if kind not in paths_by_class:
                paths_by_class[kind] = paths_by_kind.get(f"{kind.__module__}.{kind.__qualname__}")
            paths = paths_by_class[kind]
            if paths is not None:
                paths.append(cell.local_path)
        return paths_by_kind

    def close(self) -> None:
        """Forget all rows."""
        self._table = None
        self._process_rows.close()
        if self._timer is not None:
            self._timer.cancel()

    def _open(self) -> ChangeTable:
        self._tables += 1
        self._table_name = f"{self._prefix}.{self._tables}"
        self._table = table = ChangeTable()
        self._timer = self._system.loop.call_later(_IDLE_S, self._expire)
        return table

    def _expire(self) -> None:
        """Drop the table if no client has asked for `_IDLE_S`, or else check again later."""
        left_s = self._asked_at + _IDLE_S - self._system.clock()
        if left_s > 0:
            self._timer = self._system.loop.call_later(left_s, self._expire)
        elif not self._walk_lock.locked():
            self._table = self._timer = None
        else:
            self._timer = self._system.loop.call_later(_IDLE_S, self._expire)

    def _cells(self) -> Iterator[Cell]:
        roots = [root for root in (self._system._user, self._system._own) if root is not None]
        return chain(
            roots, walk_keyed_last([top for root in roots for top in root._ordered_children()])
        )

    async def _update(self, table: ChangeTable) -> None:
        """Bring the table up to date."""
        clock = self._system.clock
        resumed = clock()
        took_s = 0.0  # This leaves out the time in which other code runs between the slices.
        processes: list[Cell] = []
        for _ in self._slices(table, processes):
            took_s += clock() - resumed
            await asyncio.sleep(0)
            resumed = clock()
        self._took_s = took_s + clock() - resumed
        rows_by_process = await self._process_rows.refresh(processes)
        for process, (rows, fetched_at) in rows_by_process.items():
            self._total += len(rows)
            free_rows = max(0, self._rows_max - len(table))
            _put_inside(table, process, rows[:free_rows], fetched_at)
        table.end()

    def _slices(self, table: ChangeTable, processes: list[Cell]) -> Iterator[None]:
        """Start an update with the actors of this process, and yield after each slice.

        Beyond the limit of rows, only actors with something to do are added. Actors whose children
        are in another process are appended to `processes`.
        """
        table.begin()
        count = 0
        for cell in self._cells():
            count += 1
            if count <= self._rows_max:
                _put(table, cell)
                if cell.has_children_elsewhere:
                    processes.append(cell)
            elif not is_idle(cell):
                for ancestor in _with_parents(cell):
                    _put(table, ancestor)
            if count % _SLICE == 0:
                yield
        self._total = count


def _with_parents(cell: Cell) -> list[Cell]:
    """Return a cell and those above it, the root first."""
    lineage = [cell]
    while lineage[-1].parent_cell is not None:
        lineage.append(lineage[-1].parent_cell)
    return lineage[::-1]


def _put(table: ChangeTable, cell: Cell) -> None:
    """Put an actor's row into the table. `ActorChanges` describes the order of the values."""
    restarts = cell.restarts
    state = state_of(cell)
    host = _host(cell.node)
    if is_idle(cell):  # Most actors are idle, so this is quick.
        idle = (state, 0, cell.processed, restarts, "", None, None, *host)
        table.put(cell.uid, idle, lambda: _fixed(table, cell))
        return
    activity = activity_of(cell)
    message_type = activity.message or ""
    started_at = None if activity.started_at is None else round(activity.started_at, 3)
    oldest_at = None if activity.oldest_at is None else round(activity.oldest_at, 3)
    counts = (activity.unread, activity.processed, restarts)
    values = (state, *counts, message_type, started_at, oldest_at, *host)
    table.put(cell.uid, values, lambda: _fixed(table, cell))


def _host(node: str | None) -> tuple[str, ...]:
    """Return the optional last value of a row: the node on which the actor runs, if remote."""
    return () if node is None else (node,)


def _put_inside(table: ChangeTable, process: Cell, rows: list[ActorRow], fetched_at: float) -> None:
    """Put the rows of the actors in a process. Their ages count back from `fetched_at`."""

    def time_of(age: float | None) -> float | None:
        return None if age is None else round(fetched_at - age, 3)

    keys: dict[str, Hashable] = {process.path: process.uid}
    for row in rows:
        parent_path, _, name = row.path.rpartition("/")
        parent_number = table.number_of(keys.get(parent_path, process.uid))
        # These rows have no uid, so the fixed values serve as the key.
        fixed = (parent_number, name, row.kind)
        keys[row.path] = fixed
        times = (time_of(row.current_age), time_of(row.oldest_age))
        counts = (row.mailbox_depth, row.processed, row.restarts)
        values = (row.state, *counts, row.current_message or "", *times, *_host(row.node))
        table.put(fixed, values, partial(tuple, fixed))


def _fixed(table: ChangeTable, cell: Cell) -> tuple[int, str, str]:
    """Return the values of a row that never change: the parent's number, name and class."""
    parent = cell.parent_cell
    parent_number = 0 if parent is None else table.number_of(parent.uid)
    return parent_number, cell.name, class_name_of(cell)


def process_usage() -> dict[str, float]:
    """Return the CPU time in seconds, of all threads together, and the resident memory."""
    times = os.times()
    return {"cpu_s": times.user + times.system, "memory_bytes": _resident_bytes()}


def _resident_bytes() -> int:
    try:
        _, resident_pages, *_ = _STATM.read_text().split()
        return int(resident_pages) * os.sysconf("SC_PAGE_SIZE")
    except OSError, AttributeError:  # This is not Linux.
        import psutil  # noqa: PLC0415  # It is slow to import.

        resident: int = psutil.Process().memory_info().rss
        return resident

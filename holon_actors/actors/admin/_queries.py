"""Answers the admin requests that only read: lists of actors, details, stacks, facts and events.

`QueryHandler.answer` never waits, so another thread can call it while the event loop is blocked.
On the loop, `list_actors` and `inspect` give fuller answers, because they can also ask the
processes of process actors.

A *process actor* is an actor with `dispatcher="process"`. Its children live in its process. A
*cell* is the kernel's object for one actor in this process.
"""

from __future__ import annotations

import asyncio
import linecache
import os
import re
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from holon_actors.actors.admin import _diagnostics, stacks
from holon_actors.actors.admin._actor_list import SORTS, Picker, row_of, walk_keyed_last
from holon_actors.actors.admin._detail import detail_of
from holon_actors.actors.admin._history import EventHistory
from holon_actors.actors.admin._processes import levels_below, with_processes
from holon_actors.actors.admin.messages import (
    ActorPage,
    ActorRow,
    GetFacts,
    GetIdentity,
    GetStacks,
    GetSystemEvents,
    Identity,
    Inspect,
    ListActors,
    LoopBlocked,
    Refused,
    Stack,
    StackFrame,
    Stacks,
)
from holon_actors.actors.admin.stacks import is_call_of_user_code
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.inspection.backlog import (
    get_executing_message,
)
from holon_actors.version import __version__

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


# Actors that a walk visits before it yields to the event loop.
_SLICE = 2_000
_ROWS_SLICE = 500  # Rows that are built between two such yields.
_ROWS_MAX = 20_000
_TASKS_MAX = 500

_FRAME = re.compile(r'  File "(?P<file>.*)", line (?P<line>\d+) in (?P<function>.+)')
_CODE_MAX = 200
_WAITING = ("select", "_run_once", "run_forever")  # The innermost calls of an idle event loop.


class QueryHandler:
    """Handles queries about a system. `history` has the system's last events."""

    def __init__(self, system: ActorSystem, history: EventHistory) -> None:
        self._system = system
        self._history = history
        self._since = system.clock()

    def answer(self, request: Any) -> Any:
        """Return the reply without waiting. Return None if it is not known, or this is no query."""
        match request:
            case ListActors(path=path) | Inspect(path=path) if self.process_above(path):
                return None  # Only the process that has the actor knows.
            case GetIdentity():
                return self._identity()
            case ListActors():
                listing = self._listing(request)
                return listing if isinstance(listing, Refused) else _own_page(request, *listing)
            case Inspect(path=path):
                return self._inspect(path)
            case GetStacks():
                tasks, left_out = stacks.all_tasks(self._system.loop, _TASKS_MAX)
                return Stacks(tasks, stacks.all_threads(), left_out)
            case GetFacts():
                return _diagnostics.facts_of(self._system)
            case GetSystemEvents(after=after):
                return self._history.page(after)
        return None

    async def list_actors(self, request: ListActors) -> Any:
        """Handle `ListActors` in slices, so that a long walk does not block the event loop."""
        listing = self._listing(request)
        if isinstance(listing, Refused):
            return listing
        picker, cells = listing
        processes = []
        for count, cell in enumerate(cells, start=1):
            picker.offer(cell)
            if cell.has_children_elsewhere:
                processes.append(cell)
            if count % _SLICE == 0:
                await asyncio.sleep(0)
        rows: list[ActorRow] = []
        for cell in picker.chosen(from_first=bool(processes)):
            rows.append(row_of(cell, self._system.clock()))
            if len(rows) % _ROWS_SLICE == 0:
                await asyncio.sleep(0)
        page = ActorPage(rows, picker.total)
        return await with_processes(request, page, processes) if processes else page

    def process_above(self, path: str) -> Any:
        """Return the cell of the process actor whose process contains `path`, or None."""
        while True:
            path, _, _ = path.rstrip("/").rpartition("/")
            if not path:
                return None
            ancestor = self.find(path)
            if ancestor is not None:
                return ancestor if ancestor.has_children_elsewhere else None

    async def inspect(self, path: str) -> Any:
        """Return the details of an actor, with the stack of its process if it has its own."""
        detail = self._inspect(path)
        if isinstance(detail, Refused) or detail.pid is None or detail.stack is None:
            return detail
        cell: Any = self.tops(path)[0]
        return replace(detail, stack=stack_from(await cell.process_stacks(), detail.pid))

    def respond_blocked(self, request: Any) -> LoopBlocked:
        """Reply from another thread while the event loop is blocked."""
        system = self._system
        dispatcher = system._dispatcher
        cell = dispatcher.current
        message = None if cell is None else get_executing_message(cell)
        return LoopBlocked(
            path="" if cell is None else cell.local_path,
            message="" if message is None else type(message).__name__,
            seconds=max(0.0, system.clock() - dispatcher.now),
            stack=stacks.of_loop(dispatcher._thread),
            answer=attempt(self.answer, request),
        )

    def tops(self, path: str) -> list[Cell]:
        """Return the actor at a path, or the top-level actors if the path is a root of the tree."""
        names = [name for name in path.split("/") if name]
        roots = [root for root in (self._system._user, self._system._own) if root is not None]
        if len(names) > 1:
            cell = self._system._cell_at("/" + "/".join(names))
            return [] if cell is None else [cell]
        top_level: list[Cell] = []
        for root in roots:
            if not names or root.name == names[0]:
                top_level += root.child_cells
        return top_level

    def find(self, path: str) -> Cell | None:
        """Return the actor at a path. A root of the tree does not count as an actor."""
        return None if self.is_root(path) else next(iter(self.tops(path)), None)

    def is_root(self, path: str) -> bool:
        """Return True if a path is a root of the tree: "/", "/user" or "/system"."""
        return path.strip("/") in ("", "user", "system")

    def _identity(self) -> Identity:
        system = self._system
        return Identity(
            system=system.name,
            endpoint=system.endpoint,
            pid=os.getpid(),
            version=__version__,
            python=sys.version.split()[0],
            uptime_s=system.clock() - self._since,
            actors=system.statistics().actors,
        )

    def _listing(self, request: ListActors) -> tuple[Picker, Iterator[Cell]] | Refused:
        """Return a `Picker` for the page and the actors to offer to it, or reject the request."""
        if request.sort != "path" and request.sort not in SORTS:
            choices = ", ".join(("path", *SORTS))
            return Refused(
                "rejected", "ConfigError", f"sort {request.sort!r}: must be one of {choices}"
            )
        if request.offset < 0 or not 0 <= request.limit <= _ROWS_MAX:
            return Refused(
                "rejected", "ConfigError", f"limit {request.limit}: must be from 0 to {_ROWS_MAX}"
            )
        tops = self.tops(request.path)
        if not tops and not self.is_root(request.path):
            return not_found(request.path)
        picker = Picker(request.sort, request.offset, request.limit, self._system.clock())
        return picker, walk_keyed_last(tops, request.levels)

    def _inspect(self, path: str) -> Any:
        cell = self.find(path)
        if cell is None:
            refusal = not_found(path)
            if error := self._history.find_final_error(path):
                return replace(refusal, text=f"{refusal.text}: it was stopped after {error}")
            return refusal
        return detail_of(cell, self._system.clock(), self._history.last_failure(cell.path))


def attempt(reply: Callable[[Any], Any], request: Any) -> Any:
    """Call `reply(request)` from another thread, while the data that it reads may be changing.

    Such a race can raise almost anything, so try three times. Return None if all three fail.
    """
    for _ in range(3):
        try:
            return reply(request)
        except RuntimeError, AttributeError, LookupError, TypeError, ValueError:
            continue
    return None


def not_found(path: str) -> Refused:
    """Return the rejection for a path without an actor."""
    return Refused("not-found", "ActorNotFound", f"no actor at {path}")


def _own_page(request: ListActors, picker: Picker, cells: Iterator[Cell]) -> ActorPage:
    """Return a page without asking other processes."""
    unlisted = []
    for cell in cells:
        picker.offer(cell)
        if cell.has_children_elsewhere and levels_below(request, cell) != 0:
            unlisted.append(cell.path)
    return replace(picker.page(), unlisted=unlisted)


def stack_from(text: str, pid: int) -> Stack:
    """Return the stack of a process's main thread, which runs the handlers, from a dump.

    The dump, by `faulthandler`, has the main thread last, and each thread's innermost call first.
    """
    main_thread = text.strip().split("\n\n")[-1]
    matches = map(_FRAME.fullmatch, reversed(main_thread.splitlines()))
    calls = [match.groups() for match in matches if match]
    if not calls:
        return Stack("process", [], f"process {pid}, which does not respond")
    _, _, innermost_function = calls[-1]
    if innermost_function in _WAITING:
        return Stack("process", [], f"an awaitable in the event loop of process {pid}")
    # Leave out everything up to the kernel's last call of user code.
    for index in reversed(range(len(calls) - 1)):
        file, _, function = calls[index]
        if is_call_of_user_code(file, function):
            calls = calls[index + 1 :]
            break
    return Stack("process", [_frame(*call) for call in calls])


def _frame(file: str, line: str, function: str) -> StackFrame:
    code = linecache.getline(file, int(line)).strip()[:_CODE_MAX]
    return StackFrame(file=file, line=int(line), function=function, code=code)

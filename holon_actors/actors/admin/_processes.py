"""Extends admin requests to the actors that live in the process of a process actor.

A *process actor* is an actor with `dispatcher="process"`. Its children live in its process, so this
system has no *cells*, the kernel's objects for actors, for them. Their process therefore starts an
`Admin` of its own at the first request, and this module passes requests on to it. For a list of
actors, it merges the rows from each process into the local ones.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.admin.messages import ActorPage, ActorRow, ListActors, Refused, StartTrace
from holon_actors.actors.errors import ActorStopped, AskTimeout
from holon_actors.actors.kernel.cells.cell import Cell

if TYPE_CHECKING:
    from holon_actors.actors.process.cell import ProcessCell


_WAIT_S = 2.0  # The wait for a process's reply. A handler may be blocking its event loop.
_PROMPT_S = 0.2  # After this wait, a live view shows the previous rows of a process.

_ROW_KEYS: dict[str, Callable[[ActorRow], float | None]] = {
    "depth": lambda row: row.mailbox_depth,
    "age": lambda row: row.oldest_age,
    "busy": lambda row: row.current_age,
    "processed": lambda row: row.processed,
    "restarts": lambda row: row.restarts - row.moves,
}


async def pass_on(process: ProcessCell, request: Any) -> Any:
    """Return the response of the process to a request."""
    if isinstance(request, StartTrace):
        text = f"{request.path} cannot be traced, as it lives in the process of {process.path}"
        return Refused("rejected", "ConfigError", text)
    admin = process.admin_inside()
    try:
        return await admin.ask(request, _WAIT_S + getattr(request, "timeout_s", 0.0))
    except AskTimeout:
        text = f"the process of {process.path} does not respond: a handler blocks its event loop"
        return Refused("timeout", "TimeoutError", text)
    except ActorStopped:
        return Refused("stopped", "ActorStopped", f"the process of {process.path} has exited")


def levels_below(request: ListActors, cell: Cell) -> int | None:
    """Return how many levels below a listed actor the request covers, or None for all."""
    if not request.levels:
        return request.levels
    # Depth is counted in slashes. A listing of a root starts at the top-level actors, at depth 2.
    top_depth = max(2, request.path.rstrip("/").count("/"))
    levels_used = cell.path.count("/") - top_depth
    return request.levels - levels_used


async def with_processes(request: ListActors, local: ActorPage, processes: list[Cell]) -> ActorPage:
    """Return the requested page, including the actors inside `processes`.

    `local` has the rows of this process, without the request's offset applied.
    """
    end = request.offset + request.limit

    async def page_of(process: Any) -> Any:
        levels = levels_below(request, process)
        page = await pass_on(process, ListActors(process.path, request.sort, 0, end, levels))
        if levels == 0 and isinstance(page, Refused):
            # No row is missing. The reply would only have added the number of children.
            return ActorPage([], 1)
        return page

    pages = await asyncio.gather(*map(page_of, processes))
    rows = local.rows
    total = local.total
    unlisted = []
    for process, page in zip(processes, pages, strict=True):
        if isinstance(page, Refused):
            unlisted.append(process.path)
            continue
        rows = _inserted(rows, process.path, page.rows)
        total += page.total - 1  # Both sides have counted the process actor itself.
        unlisted += page.unlisted
    if request.sort in _ROW_KEYS:
        rows.sort(key=partial(_sort_value, request.sort), reverse=True)
    return ActorPage(rows[request.offset : end], total, unlisted)


def _sort_value(sort: str, row: ActorRow) -> float:
    value = _ROW_KEYS[sort](row)
    return -1 if value is None else value


def _inserted(rows: list[ActorRow], path: str, inside: list[ActorRow]) -> list[ActorRow]:
    """Return `rows`, with the rows from `inside` a process right after its actor at `path`."""
    descendants = [row for row in inside if row.path != path]
    child_count = next((row.children for row in inside if row.path == path), 0)
    for index, row in enumerate(rows):
        if row.path == path:
            process_row = replace(row, children=child_count)
            return [*rows[:index], process_row, *descendants, *rows[index + 1 :]]
    return [*rows, *descendants]


class ProcessRows:
    """The newest known rows of the actors in processes. A process that is busy keeps its last
    ones, so that it does not hold up a live view.
    """

    def __init__(self, rows_max: int) -> None:
        self._rows_max = rows_max
        self._requests: dict[Cell, asyncio.Task[None]] = {}
        self._rows: dict[Cell, tuple[list[ActorRow], float]] = {}

    async def refresh(self, processes: list[Cell]) -> dict[Cell, tuple[list[ActorRow], float]]:
        """Return the rows below each process actor, parents first, and when they were fetched."""
        for process in processes:
            if process not in self._requests:
                self._requests[process] = process.system._start_task(self._fetch(process))
        if self._requests:
            await asyncio.wait(self._requests.values(), timeout=_PROMPT_S)
        self._rows = {cell: self._rows[cell] for cell in processes if cell in self._rows}
        return dict(self._rows)

    async def _fetch(self, process: Any) -> None:
        try:
            page = await pass_on(process, ListActors(process.path, "path", 0, self._rows_max))
        finally:
            del self._requests[process]
        if isinstance(page, ActorPage):
            descendants = page.rows[1:]  # The first row is the process actor itself.
            self._rows[process] = descendants, process.system.clock()

    def close(self) -> None:
        """Cancel the requests in flight."""
        for request in self._requests.values():
            request.cancel()

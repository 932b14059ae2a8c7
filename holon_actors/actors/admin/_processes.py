"""Requests about the actors that live in the process of a process actor.

Such a process starts an `Admin` of its own at the first request, which this one passes on.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from holon_actors.actors.admin.messages import ActorPage, ActorRow, ListActors, Refused, StartTrace
from holon_actors.actors.errors import ActorStopped, AskTimeout
from holon_actors.actors.kernel.cells.cell import Cell

if TYPE_CHECKING:
    from holon_actors.actors.process.cell import ProcessCell


_WAIT_S = 2.0  # a handler may block the event loop of its own process
_PROMPT_S = 0.2  # after which a live view shows the previous rows of a process

_ROW_KEYS: dict[str, Callable[[ActorRow], float | None]] = {
    "depth": lambda row: row.mailbox_depth,
    "age": lambda row: row.oldest_age,
    "busy": lambda row: row.current_age,
    "processed": lambda row: row.processed,
    "restarts": lambda row: row.restarts,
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
    top = max(2, request.path.rstrip("/").count("/"))
    return request.levels and request.levels - (cell.path.count("/") - top)


async def with_processes(request: ListActors, own: ActorPage, processes: list[Cell]) -> ActorPage:
    """Return the page of a request. `own` has the rows of this process from the first one on."""

    async def below(process: Any) -> Any:
        levels, most = levels_below(request, process), request.offset + request.limit
        page = await pass_on(process, ListActors(process.path, request.sort, 0, most, levels))
        # Without levels, the response only adds the number of its children.
        return ActorPage([], 1) if levels == 0 and isinstance(page, Refused) else page

    pages = await asyncio.gather(*map(below, processes))
    rows, total, unlisted = own.rows, own.total, []
    for process, page in zip(processes, pages, strict=True):
        if isinstance(page, Refused):
            unlisted.append(process.path)
            continue
        rows = _inserted(rows, process.path, page.rows)
        total += page.total - 1
        unlisted += page.unlisted
    if (key := _ROW_KEYS.get(request.sort)) is not None:
        rows.sort(key=lambda row: -1 if key(row) is None else key(row) or 0, reverse=True)
    return ActorPage(rows[request.offset : request.offset + request.limit], total, unlisted)


def _inserted(rows: list[ActorRow], path: str, inside: list[ActorRow]) -> list[ActorRow]:
    """Return rows with those of a process behind that of its actor."""
    children = [row for row in inside if row.path != path]
    at = next((at for at, row in enumerate(rows) if row.path == path), None)
    if at is None:
        return [*rows, *children]
    count = next((row.children for row in inside if row.path == path), 0)
    return [*rows[:at], replace(rows[at], children=count), *children, *rows[at + 1 :]]


class ProcessRows:
    """The newest known rows of the actors in processes. A process that is busy keeps its last
    ones, so that it does not hold up a live view.
    """

    def __init__(self, rows_max: int) -> None:
        self._rows_max = rows_max
        self._requests: dict[Cell, asyncio.Task[None]] = {}
        self._rows: dict[Cell, tuple[list[ActorRow], float]] = {}

    async def refresh(self, processes: list[Cell]) -> dict[Cell, tuple[list[ActorRow], float]]:
        """Return the rows below each process actor, parents first, and the time of their ages."""
        for process in processes:
            if process not in self._requests:
                self._requests[process] = process.system._start_task(self._fetch(process))
        if self._requests:
            await asyncio.wait(self._requests.values(), timeout=_PROMPT_S)
        self._rows = {each: self._rows[each] for each in processes if each in self._rows}
        return dict(self._rows)

    async def _fetch(self, process: Any) -> None:
        try:
            page = await pass_on(process, ListActors(process.path, "path", 0, self._rows_max))
        finally:
            del self._requests[process]
        if isinstance(page, ActorPage):
            self._rows[process] = page.rows[1:], process.system.clock()

    def close(self) -> None:
        """Cancel the requests in flight."""
        for request in self._requests.values():
            request.cancel()

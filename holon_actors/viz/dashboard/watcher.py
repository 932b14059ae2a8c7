"""Looks at a system for the pages of a dashboard."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from holon_actors.actors.admin import GetActorChanges, GetSystemEvents, GetSystemLog
from holon_actors.errors import HolonError
from holon_actors.viz.dashboard.feed import Cursor, Look
from holon_actors.viz.dashboard.parts import PartsReader
from holon_actors.viz.dashboard.source import Source

__all__ = ["Watcher"]


class Watcher:
    """Asks a system for what a page lacks. `clock` returns seconds."""

    def __init__(self, source: Source, clock: Callable[[], float]) -> None:
        self._source = source
        self._parts = PartsReader(source, clock)

    async def look(self, cursor: Cursor, *, parts: bool = True) -> Look:
        """Return what the system answers, or why it does not. Its parts take the longest; without
        them there is only its name.
        """
        ask = self._source.ask
        found: dict[str, Any] = {}
        try:
            actors = found["actors"] = await ask(GetActorChanges(cursor.revision, cursor.table))
            cursor = cursor.at(actors.table)
            found["events"] = await ask(GetSystemEvents(cursor.event))
            found["log"] = await ask(GetSystemLog(cursor.line))
            if parts:
                found["parts"] = await self._parts.read()
            else:
                found["parts"] = {"system": await self._parts.read_system()}
        except (
            HolonError
        ) as error:  # while the event loop is blocked, some are answered all the same
            found["error"] = str(error)
        return Look(**found, blocked=self._source.blocked)

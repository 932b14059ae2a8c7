"""Breaks a deadlock among entities that ask each other while they are being passivated.

An *entity host* is the part of an engine that keeps entities in memory, and *passivation* removes
an entity from there.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from holon_actors.durable.rows import Name


class ClosingWaits:
    """The asks of entities that wait until another entity of their entity host is passivated."""

    def __init__(self) -> None:
        # By asking entity: for each ask, the future that aborts its wait, and the asked entity.
        self._waits: dict[Name, dict[asyncio.Future[None], Name]] = {}

    async def wait(
        self,
        asking: Name,
        asked: Name,
        closed: asyncio.Future[None],
        is_stopping: Callable[[Name], bool],
    ) -> bool:
        """Wait for `closed`, and return True. If entities wait for each other in a cycle, the call
        of one that is in its `stopped` hook returns False early.
        """
        abandoned: asyncio.Future[None] = closed.get_loop().create_future()
        waits_of_caller = self._waits.setdefault(asking, {})
        waits_of_caller[abandoned] = asked
        try:
            for entity, wait in self._cycle(asking):
                if is_stopping(entity):
                    wait.set_result(None)
                    break
            await asyncio.wait([closed, abandoned], return_when=asyncio.FIRST_COMPLETED)
            return closed.done()
        finally:
            del waits_of_caller[abandoned]
            if not waits_of_caller:
                del self._waits[asking]

    def _cycle(self, first: Name) -> list[tuple[Name, asyncio.Future[None]]]:
        """Return waits that lead from an entity back to it, each with the entity that waits."""
        paths: dict[Name, list[tuple[Name, asyncio.Future[None]]]] = {first: []}
        pending = [first]
        for entity in pending:
            for wait, asked in self._waits.get(entity, {}).items():
                if wait.done():
                    continue
                if asked == first:
                    return [*paths[entity], (entity, wait)]
                if asked not in paths:
                    paths[asked] = [*paths[entity], (entity, wait)]
                    pending.append(asked)
        return []

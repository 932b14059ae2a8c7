"""Finds the stored message, reminder or ask whose handler crashes the process.

The rules are those of jobs, see `claiming.slots`. An activation that finds stored work
counts a crash in advance, and takes it back when it has got past the place of the last one. The
crashes of an ask are counted by its caller.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Protocol

from holon_actors.durable.claiming import CRASHES_TO_ISOLATE, CrashedCode, Release
from holon_actors.durable.connection import BackgroundTasks
from holon_actors.durable.entities.commits import Commits
from holon_actors.durable.entities.write_buffer import WriteBuffer
from holon_actors.durable.rows import EntityHead, Name

__all__ = ["CrashGuard", "count_activation"]

_ASKING_S = 2.0


class GuardHost(Protocol):
    """What the guards of all activations share."""

    crashed_code: CrashedCode
    tasks: BackgroundTasks

    def is_asking(self, name: Name) -> bool:
        """Return whether an entity waits for the reply of another one."""


def count_activation(head: EntityHead, *, has_work: bool, has_lost_owner: bool) -> None:
    """Set the number of crashes that the next owner finds if this one crashes too."""
    if has_work:
        head.crashes = max(head.crashes, has_lost_owner) + 1
    else:
        head.crashes = 0
        head.blamed = None


class CrashGuard:
    """The crashes of one entity. A crash loses up to `uncommitted_max` of its turns."""

    def __init__(
        self, host: GuardHost, buffer: WriteBuffer, commits: Commits, uncommitted_max: int
    ) -> None:
        self._host = host
        self._buffer = buffer
        self._commits = commits
        self._turns_left = uncommitted_max

    # --- stored messages and reminders ---

    @property
    def isolates(self) -> bool:
        """True if stored messages and reminders must run `alone`."""
        return self._buffer.head.crashes > CRASHES_TO_ISOLATE

    def blames_of(self, key: bytes) -> int:
        """Return the number of crashes during which this message or reminder has run alone."""
        blamed = self._buffer.head.blamed
        return blamed[1] if blamed is not None and blamed[0] == key else 0

    def blame(self, key: bytes, blames: int) -> None:
        """Set that number."""
        self._buffer.head.blamed = [key, blames] if blames else None
        self._buffer.is_changed = True

    def note_turn(self) -> None:
        """Note that a stored message or a reminder has been handled."""
        self._turns_left -= 1
        if self._turns_left == 0:
            self.note_idle()

    def note_idle(self) -> None:
        """Note that nothing is left that may have caused a crash."""
        if self._buffer.head.crashes:
            self._buffer.head.crashes = 0
            self.blame(b"", 0)

    def note_release(self) -> None:
        """Take back the crash that this activation has counted in advance."""
        self._buffer.head.crashes = max(self._buffer.head.crashes - 1, 0)

    # --- any turn ---

    @asynccontextmanager
    async def alone(self, blames: int, blame: Callable[[int], None]) -> AsyncIterator[bool]:
        """Run a turn while no other suspect does. `blame` puts its number of blames into the write
        buffer. Yields False if the entity is lost.
        """
        slot = [await self._host.crashed_code.enter(blames)]
        watch = self._host.tasks.spawn(self._free_while_asking(slot))
        try:
            blame(blames + 1)
            yield await self._commits.durable()
            blame(0)
            await self._commits.durable()
        finally:
            watch.cancel()
            if slot:
                slot.pop()()

    async def _free_while_asking(self, slot: list[Release]) -> None:
        """Free the slot of a turn that waits for another entity, which may need it."""
        while slot:
            await asyncio.sleep(_ASKING_S)
            if slot and self._host.is_asking(self._buffer.name):
                slot.pop()()

"""Finds the code that crashes the process, among the jobs and entities that were in memory.

From the second crash in a row on, their code runs one at a time, and each commits beforehand that
it does. So a crash is blamed on one of them at most.
"""

from __future__ import annotations

import asyncio

from holon_actors.durable.claiming.slots import Release, Slots

__all__ = ["CRASHES_TO_ISOLATE", "POISON_BLAMES", "CrashedCode"]

CRASHES_TO_ISOLATE = 2
# By the number of crashes that it was blamed for: how long code waits before it runs. They differ,
# so that crashes with another cause do not hit the same moment again, and are shorter than those of
# steps, which would be blamed too.
_DELAYS_S = (0.0, 0.1, 0.6)
POISON_BLAMES = len(_DELAYS_S)  # after which code does not run again


class CrashedCode:
    """The one slot of an engine for such code."""

    def __init__(self) -> None:
        self._slot = Slots(1)

    async def enter(self, blames: int) -> Release:
        """Wait for the slot, and return the function that frees it. Fewer blames go first."""
        await asyncio.sleep(_DELAYS_S[blames])
        return await self._slot.acquire(-blames, None)

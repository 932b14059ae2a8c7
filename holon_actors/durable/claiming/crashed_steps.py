"""Narrows down which step kills its process, among those that were in flight during crashes.

Such steps run in groups, which are smaller with each crash. The last attempt before a step counts
as poison runs without any of the others, so that they cannot get it paused.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Hashable
from typing import NamedTuple

from holon_actors.durable.claiming.slots import Release, Waiters
from holon_actors.durable.replay import Limit

__all__ = ["CrashedSteps"]

_CRASHES = (2, 3, 4)  # the last one is one less than `POISON_CRASHES`
# By the number of crashes: how long steps let those with fewer go first. The last attempt also
# waits until the engine has lasted for a while, as the crashes may have another cause.
_DELAYS_S = {3: 0.25, 4: 1.5}


class CrashedSteps:
    """The limits of those steps on one engine, one for each number of crashes.

    Only steps with the same number run together, and those with fewer go first. One runs at first,
    and one more for each that finishes, so a few steps still run one at a time.
    """

    def __init__(self, max_concurrency: int) -> None:
        self._limits = {
            crashes: Limit(
                ("crashes", crashes),
                math.ceil(max_concurrency ** ((_CRASHES[-1] - crashes) / len(_CRASHES))),
                f"steps that were in flight during {crashes} crashes",
            )
            for crashes in _CRASHES
        }
        self._waiters = {limit: Waiters[None]() for limit in self._limits.values()}
        self._sizes = dict.fromkeys(self._waiters, 1)
        self._current = self._limits[_CRASHES[0]]  # of those that run
        self._running = 0
        self._first_seen_at: dict[int, float] = {}  # by the number of crashes

    def limit_after(self, crashes: int) -> Limit | None:
        """Return the limit of a step, if it has one."""
        return self._limits.get(min(crashes, _CRASHES[-1]))

    def delay_s(self, crashes: int, now: float) -> float:
        """Return how long a step waits before it asks for a slot. That is counted from the first
        such step, or a job that comes back for a reserved slot would never be in time.
        """
        if (delay_s := _DELAYS_S.get(crashes)) is None:
            return 0.0
        waited_s = now - self._first_seen_at.setdefault(crashes, now)
        return min(max(delay_s - waited_s, 0.0), delay_s)

    def slots(self) -> dict[Limit, CrashedSlots]:
        """Return the slots of each limit."""
        return {limit: CrashedSlots(self, limit) for limit in self._waiters}

    async def acquire(self, limit: Limit, priority: int, queue: Hashable) -> Release:
        """Wait for a slot, and return the function that frees it."""
        future = asyncio.get_running_loop().create_future()
        self._waiters[limit].add(future, priority, queue)
        self._admit()
        try:
            await future
        except asyncio.CancelledError:
            self._running -= not future.cancelled()
            self._admit()
            raise
        return self._release

    def _release(self) -> None:
        limit = self._current
        self._running -= 1
        self._sizes[limit] = min(self._sizes[limit] + 1, limit.size)
        self._admit()

    def _admit(self) -> None:
        for limit, waiters in self._waiters.items():
            while waiters.top_priority() is not None:
                size = self._sizes[limit] if limit == self._current else 1
                if self._running >= size:
                    return
                future = waiters.pop()
                assert future is not None
                future.set_result(None)
                self._current = limit
                self._running += 1


class CrashedSlots(NamedTuple):
    """The slots of one of these limits."""

    steps: CrashedSteps
    limit: Limit

    async def acquire(self, priority: int, queue: Hashable = None) -> Release:
        """Wait for a slot, and return the function that frees it."""
        return await self.steps.acquire(self.limit, priority, queue)

"""Waits for slots on behalf of jobs that are still in the store.

So such a job competes with the steps in memory, and is claimed only when it can start.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Mapping
from typing import NamedTuple

from holon_actors.durable.claiming.limits import Limits
from holon_actors.durable.claiming.slots import Release
from holon_actors.durable.connection import BackgroundTasks
from holon_actors.durable.replay import Limit

__all__ = ["Reservation", "Reservations"]


class Reservation(NamedTuple):
    """What a slot is wanted for."""

    limit: Limit
    priority: int
    queue: Hashable


class Reservations:
    """The reservations of one engine. `on_grant` is called when one has got its slot."""

    def __init__(
        self, limits: Limits, tasks: BackgroundTasks, on_grant: Callable[[], None]
    ) -> None:
        self._limits = limits
        self._tasks = tasks
        self._on_grant = on_grant
        self._waiting: dict[Reservation, list[asyncio.Task[None]]] = {}
        self._granted: dict[Reservation, list[Release]] = {}

    def count(self, limit: Limit) -> int:
        """Return the number of reservations for a limit, with or without a slot."""
        waiting = sum(len(tasks) for each, tasks in self._waiting.items() if each.limit == limit)
        return waiting + sum(len(s) for each, s in self._granted.items() if each.limit == limit)

    def take_granted(self) -> dict[Reservation, list[Release]]:
        """Return the slots that were granted. The caller has to free each."""
        granted, self._granted = self._granted, {}
        return granted

    def set_wanted(self, wanted: Mapping[Reservation, int]) -> None:
        """Wait for these slots, and no others. Those that wait already keep their positions."""
        before, self._waiting = self._waiting, {}
        for reservation in {**before, **wanted}:
            tasks = [task for task in before.get(reservation, ()) if not task.done()]
            number = wanted.get(reservation, 0) - len(self._granted.get(reservation, ()))
            while len(tasks) > max(number, 0):
                tasks.pop().cancel()
            while len(tasks) < number:
                tasks.append(self._tasks.spawn(self._wait(reservation)))
            if tasks:
                self._waiting[reservation] = tasks

    async def _wait(self, reservation: Reservation) -> None:
        release = await self._limits.acquire(*reservation)
        self._granted.setdefault(reservation, []).append(release)
        self._on_grant()

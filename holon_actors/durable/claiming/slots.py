"""A semaphore that serves by priority, and lets the queues of one priority take turns."""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable, Hashable
from typing import Generic, TypeVar

__all__ = ["Release", "Slots", "Waiters"]

T = TypeVar("T")

Release = Callable[[], None]


class Waiters(Generic[T]):
    """Futures in the order in which they are served. Those that are done are skipped."""

    def __init__(self) -> None:
        self._by_priority: dict[int, OrderedDict[Hashable, deque[asyncio.Future[T]]]] = {}

    def add(self, future: asyncio.Future[T], priority: int, queue: Hashable) -> None:
        """Put a future behind the others of its queue. A new queue has the last turn."""
        queues = self._by_priority.setdefault(priority, OrderedDict())
        queues.setdefault(queue, deque()).append(future)

    def top_priority(self) -> int | None:
        """Return the priority of the next future, or None if there is none."""
        while self._by_priority:
            priority = max(self._by_priority)
            queues = self._by_priority[priority]
            while queues:
                futures = next(iter(queues.values()))
                while futures and futures[0].done():
                    futures.popleft()
                if futures:
                    return priority
                queues.popitem(last=False)
            del self._by_priority[priority]
        return None

    def pop(self) -> asyncio.Future[T] | None:
        """Remove and return the next future. Its queue then has the last turn."""
        priority = self.top_priority()
        if priority is None:
            return None
        queues = self._by_priority[priority]
        queue, futures = queues.popitem(last=False)
        future = futures.popleft()
        if futures:
            queues[queue] = futures
        return future


class Slots:
    """The slots of one limit on one engine."""

    def __init__(self, size: int) -> None:
        self._free = size
        self._waiters = Waiters[None]()

    def take_free(self) -> Release | None:
        """Take a slot if one is free, and return the function that frees it."""
        if not self._free:
            return None
        self._free -= 1
        return self._release

    async def acquire(self, priority: int, queue: Hashable = None) -> Release:
        """Wait for a slot, and return the function that frees it."""
        if (release := self.take_free()) is not None:
            return release
        future = asyncio.get_running_loop().create_future()
        self._waiters.add(future, priority, queue)
        try:
            await future
        except asyncio.CancelledError:
            if not future.cancelled():
                self._release()
            raise
        return self._release

    def _release(self) -> None:
        future = self._waiters.pop()
        if future is None:
            self._free += 1
        else:
            future.set_result(None)

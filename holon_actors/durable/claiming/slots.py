"""The slots within one engine, for limits and for finding what has crashed a process.

`Slots` is a semaphore that serves by priority, and lets the queues of one priority take turns. A
*queue* is the jobs with the same flow and key.

When a process crashes, it is unknown which of its many jobs was the cause. So each of them counts
the crash, and from the second crash on the suspects run apart from each other. `CrashedSteps` does
that for steps, and `CrashedCode` for the code of jobs between their steps. A crash of code that ran
alone is a *blame*. What keeps crashing is *poison*, and does not run again.

For example, with 200 slots, 35 suspected steps start at once after two crashes, and 6 after three.
After four crashes they run one at a time, so a fifth crash pauses only the job that has caused it.
"""

import asyncio
import math
from collections import OrderedDict, deque
from collections.abc import Callable, Hashable
from functools import partial
from typing import NamedTuple

from holon_actors.durable.replay import Limit

Release = Callable[[], None]

# How long code waits before it runs, by its number of blames. The delays differ, so that a crash
# with another cause, which comes at the same time after each start, does not hit the same code
# again. They are shorter than `_STEP_DELAYS_S`, or steps would be running at the crash and be
# blamed too.
_CODE_DELAYS_S = (0.0, 0.1, 0.6)

# The numbers of crashes that have a limit each. The last is one less than `POISON_CRASHES`.
_CRASHES = (2, 3, 4)
# By the number of crashes: how long steps let those with fewer go first. The last attempt also
# waits until the engine has lasted for a while, as the crashes may have another cause.
_STEP_DELAYS_S = {3: 0.25, 4: 1.5}


class Waiters[T]:
    """Futures in the order in which they are served. Those that are done are skipped."""

    def __init__(self) -> None:
        self._by_priority: dict[int, OrderedDict[Hashable, deque[asyncio.Future[T]]]] = {}
        # The futures that were popped, and whose tasks have not run since.
        self._served: set[asyncio.Future[T]] = set()
        self._all_resumed = asyncio.Event()

    def add(self, future: asyncio.Future[T], priority: int, queue: Hashable) -> None:
        """Put a future behind the others of its queue. A new queue is served last."""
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
        """Remove and return the next future. Its queue is then served last."""
        priority = self.top_priority()
        if priority is None:
            return None
        queues = self._by_priority[priority]
        queue, futures = queues.popitem(last=False)
        future = futures.popleft()
        if futures:
            queues[queue] = futures
        self._served.add(future)
        self._all_resumed.clear()
        return future

    async def result_of(self, future: asyncio.Future[T]) -> T:
        """Wait for a future that was added."""
        try:
            return await future
        finally:
            self._served.discard(future)
            if not self._served:
                self._all_resumed.set()

    async def wait_for_served(self) -> None:
        """Return when the tasks of all futures that were popped have got their results."""
        if self._served:
            await self._all_resumed.wait()


class Slots:
    """The slots of one limit on one engine."""

    def __init__(self, size: int) -> None:
        self._free = size
        self.waiters = Waiters[None]()

    @property
    def is_full(self) -> bool:
        """True while no slot is free."""
        return not self._free

    def take_free(self) -> Release | None:
        """Take a slot if one is free, and return the function that frees it."""
        if not self._free:
            return None
        self._free -= 1
        return self._release

    async def acquire(self, priority: int, queue: Hashable = None) -> Release:
        """Wait for a slot, and return the function that frees it."""
        release = self.take_free()
        if release is not None:
            return release
        future = asyncio.get_running_loop().create_future()
        self.waiters.add(future, priority, queue)
        try:
            await self.waiters.result_of(future)
        except asyncio.CancelledError:
            # The slot may have been granted just before the cancellation.
            if not future.cancelled():
                self._release()
            raise
        return self._release

    def _release(self) -> None:
        future = self.waiters.pop()
        if future is None:
            self._free += 1
        else:
            future.set_result(None)


class CrashedCode:
    """Finds the code that crashes the process, among the jobs that were in memory.

    From the second crash in a row on, their code runs one at a time, and each commits beforehand
    that it does. So a crash is blamed on one of them at most.
    """

    def __init__(self) -> None:
        self._slot = Slots(1)

    async def enter(self, blames: int) -> Release:
        """Wait for the slot, and return the function that frees it. Fewer blames go first."""
        await asyncio.sleep(_CODE_DELAYS_S[blames])
        return await self._slot.acquire(-blames, None)


class CrashedSteps:
    """Narrows down which step kills its process, among those that were in flight during crashes.

    Such steps run in groups, which are smaller with each crash. The last attempt before a step
    counts as poison runs without any of the others, so that they cannot get it paused. An engine
    has one limit for each number of crashes, and steps with fewer crashes go first.

    Each step that finishes suggests that the crashes had another cause, so its group grows by one,
    up to twice its size.
    """

    def __init__(self, max_concurrency: int) -> None:
        self._limits = {
            crashes: Limit(
                ("crashes", crashes),
                # For 200 slots, this is 35 steps after 2 crashes, 6 after 3, and 1 after 4.
                math.ceil(max_concurrency ** ((_CRASHES[-1] - crashes) / len(_CRASHES))),
                f"steps that were in flight during {crashes} crashes",
            )
            for crashes in _CRASHES
        }
        self._waiters = {limit: Waiters[None]() for limit in self._limits.values()}
        self._running = dict.fromkeys(self._waiters, 0)
        self._sizes = {limit: limit.size for limit in self._waiters}
        self._last_limit = self._limits[_CRASHES[-1]]
        # When `delay_s` first saw each number of crashes.
        self._first_seen_at: dict[int, float] = {}

    def limit_after(self, crashes: int) -> Limit | None:
        """Return the limit of a step, if it has one."""
        return self._limits.get(min(crashes, _CRASHES[-1]))

    def delay_s(self, crashes: int, now: float) -> float:
        """Return how long a step waits before it asks for a slot. That is counted from the first
        such step, or a job that comes back for a reserved slot would never be in time.
        """
        delay_s = _STEP_DELAYS_S.get(crashes)
        if delay_s is None:
            return 0.0
        waited_s = now - self._first_seen_at.setdefault(crashes, now)
        return min(max(delay_s - waited_s, 0.0), delay_s)

    def slots(self) -> dict[Limit, CrashedSlots]:
        """Return the slots of each limit."""
        return {limit: CrashedSlots(self, limit, self._waiters[limit]) for limit in self._waiters}

    async def acquire(self, limit: Limit, priority: int, queue: Hashable) -> Release:
        """Wait for a slot, and return the function that frees it."""
        future = asyncio.get_running_loop().create_future()
        self._waiters[limit].add(future, priority, queue)
        self._admit()
        try:
            await self._waiters[limit].result_of(future)
        except asyncio.CancelledError:
            # The slot may have been granted just before the cancellation.
            if not future.cancelled():
                self._running[limit] -= 1
            self._admit()
            raise
        return partial(self._release, limit)

    def _release(self, limit: Limit) -> None:
        self._running[limit] -= 1
        self._sizes[limit] = min(self._sizes[limit] + 1, 2 * limit.size)
        self._admit()

    def _admit(self) -> None:
        """Start waiting steps while there is room, those with the fewest crashes first."""
        for limit, waiters in self._waiters.items():
            while waiters.top_priority() is not None:
                if not self._has_room(limit):
                    return
                future = waiters.pop()
                assert future is not None
                future.set_result(None)
                self._running[limit] += 1

    def _has_room(self, limit: Limit) -> bool:
        if limit == self._last_limit:
            return not any(self._running.values())
        return self._running[limit] < self._sizes[limit] and not self._running[self._last_limit]


class CrashedSlots(NamedTuple):
    """The slots of one limit of `CrashedSteps`, with the interface of `Slots`."""

    steps: CrashedSteps
    limit: Limit
    waiters: Waiters[None]

    async def acquire(self, priority: int, queue: Hashable = None) -> Release:
        """Wait for a slot, and return the function that frees it."""
        return await self.steps.acquire(self.limit, priority, queue)

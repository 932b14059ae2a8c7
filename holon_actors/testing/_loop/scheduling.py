"""Schedulers, which pick the next callback among those that are ready.

A scheduler gets the ready callbacks, oldest first, and returns the index of the next callback.
Random choices are drawn from a stream, where 0 is the oldest callback or the least unusual choice.
"""

import asyncio
import weakref
from collections import deque
from collections.abc import Sequence
from typing import Protocol

from holon_actors.testing._choices.tape import Stream
from holon_actors.testing._loop.handles import owner

_PRIORITIES = 1 << 30


class CallbackScheduler(Protocol):
    """Picks the next callback when at least two are ready."""

    def pick(self, ready: deque[asyncio.Handle]) -> int:
        """Return the index in `ready` of the callback to run."""
        ...


class RandomOrder:
    """Picks any ready callback with equal probability."""

    def __init__(self, stream: Stream) -> None:
        self._draw = stream.draw

    def pick(self, ready: deque[asyncio.Handle]) -> int:
        return self._draw("run", len(ready))


class Pct:
    """Probabilistic concurrency testing: random strict priorities that change a few times.

    Burckhardt, Kothari, Musuvathi and Nagarakatte, "A randomized scheduler with probabilistic
    guarantees of finding bugs" (2010): a bug that needs `depth` ordering constraints among n tasks
    within `steps` steps is found with a probability of at least 1 / (n * steps ** (depth - 1)).

    The threads of the paper are here the owners of callbacks: tasks, or objects whose methods are
    called. Each owner gets a priority when it is first ready. At each of `depth - 1` random steps,
    the owner that would run gets the lowest priority of all. As in the paper, a task that polls
    without sleeping keeps owners with lower priorities from running for ever.
    """

    def __init__(self, stream: Stream, *, depth: int = 3, steps: int = 1_000) -> None:
        if depth < 1 or steps < 1:
            raise ValueError(f"depth {depth} and steps {steps} must be at least 1")
        self._draw = stream.draw
        # The steps at which the owner that would run gets the lowest priority.
        self._changes = sorted(stream.draw("change", steps) for _ in range(depth - 1))
        self._lowest = 0  # the priority that the last such change has given
        self._step = 0
        self._priorities: dict[int, int] = {}  # by id, as different owners may compare equal
        self._owners: dict[int, weakref.ref[object]] = {}

    def pick(self, ready: deque[asyncio.Handle]) -> int:
        place = self._highest(ready)
        while self._changes and self._changes[0] <= self._step:
            self._changes.pop(0)
            self._lowest -= 1
            self._priorities[self._key(ready[place])] = self._lowest
            place = self._highest(ready)
        self._step += 1
        return place

    def _highest(self, ready: Sequence[asyncio.Handle]) -> int:
        priorities = [self._priority(handle) for handle in ready]
        return priorities.index(max(priorities))

    def _priority(self, handle: asyncio.Handle) -> int:
        key = self._key(handle)
        priority = self._priorities.get(key)
        if priority is None:
            # A draw of 0 is the highest priority, so that with zeros only the oldest runs first.
            priority = self._priorities[key] = _PRIORITIES - self._draw("priority", _PRIORITIES)
        return priority

    def _key(self, handle: asyncio.Handle) -> int:
        its_owner = owner(handle)
        try:
            return self._register(handle if its_owner is None else its_owner)
        except TypeError:  # no weak references to this owner: the callback counts as its own owner
            return self._register(handle)

    def _register(self, its_owner: object) -> int:
        """Return the key of an owner, and forget its priority when the owner is freed."""
        key = id(its_owner)
        if key not in self._owners:
            self._owners[key] = weakref.ref(its_owner, lambda _: self._forget(key))
        return key

    def _forget(self, key: int) -> None:
        del self._owners[key]
        self._priorities.pop(key, None)

"""The streams of the random trees: how a caller reads one, and the rules for both of its ends."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator
from contextlib import aclosing, contextmanager
from random import Random
from typing import Any

from holon_actors import ActorRef

AHEAD_MAX = 64
LENGTHS = [0, 1, 3, 3, AHEAD_MAX + 6]
BUFFERS = [0, 0, 1, 5, 31, 32, math.inf]


class Stream:
    """One stream, whose items are the numbers below `length`."""

    def __init__(
        self, rng: Random, delays_s: list[float], require: Callable[[object, str], None]
    ) -> None:
        self.length = rng.choice(LENGTHS)
        self.acts_after = rng.randint(0, self.length)  # The generator waits or fails there.
        self.is_open = False
        self._buffer = rng.choice(BUFFERS)
        self._require = require
        self._breaks_after = rng.choice([None, None, None, 1, rng.randint(1, self.length + 1)])
        self._timeout_s = rng.choice([math.inf, math.inf, math.inf, rng.choice(delays_s) + 0.001])
        self._now = asyncio.get_running_loop().time
        self._reads_on_at = self._now() + rng.choice(delays_s)  # after the first item
        self._has_started = False
        self._is_exhausted = False
        self._read_count = 0

    @contextmanager
    def runs(self) -> Iterator[None]:
        """Enclose the body of the generator."""
        self._require(not self._has_started, "a stream starts again")
        self._has_started = self.is_open = True
        try:
            yield
            self._is_exhausted = True
        finally:
            self.is_open = False

    def make_items(self, start: int, stop: int) -> Iterator[int]:
        for number in range(start, stop):
            ahead = number - self._read_count
            self._require(ahead <= AHEAD_MAX + self._buffer, "a generator runs too far ahead")
            yield number

    def make_list(self) -> list[int]:
        """Return the reply of a handler that does not yield."""
        with self.runs():
            return list(range(self.length))

    async def read(self, ref: ActorRef[Any], message: object) -> bool:
        """Return whether the caller has stayed until the end."""
        async with aclosing(ref.stream(message, self._timeout_s, buffer=self._buffer)) as items:
            async for item in items:
                self._require(item == self._read_count, f"item {self._read_count} is {item}")
                self._read_count += 1
                if self._read_count == 1:
                    await asyncio.sleep(self._reads_on_at - self._now())
                if self._read_count == self._breaks_after:
                    return False
        is_whole = self._is_exhausted and self._read_count == self.length
        self._require(is_whole, f"a stream ends after {self._read_count} of {self.length} items")
        return True

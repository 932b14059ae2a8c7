"""The parts of `random.Random` that decisions use.

Decisions are given their randomness, so that a test or a simulation can repeat them.
"""

from collections.abc import MutableSequence, Sequence
from typing import Any, Protocol


class UniformSource(Protocol):
    """A source of floats from 0.0 up to, but not including, 1.0. Enough for the jitter of delays,
    which callers may compute with a source of their own.
    """

    def random(self) -> float: ...


class RandomSource(UniformSource, Protocol):
    """A source of random numbers and choices, such as `random.Random`."""

    def randrange(self, start: int, stop: int | None = None, /) -> int: ...

    def getrandbits(self, k: int, /) -> int: ...

    def choice[T](self, seq: Sequence[T]) -> T: ...

    def sample[T](self, population: Sequence[T], k: int) -> list[T]: ...

    def shuffle(self, x: MutableSequence[Any]) -> None: ...

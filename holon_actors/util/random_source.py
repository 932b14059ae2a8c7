"""The parts of `random.Random` that decisions use, and what no two processes may share.

Decisions are given their randomness, so that a test or a simulation can repeat them.
"""

from __future__ import annotations

import os
import random
from collections.abc import MutableSequence, Sequence
from typing import Any, Protocol, TypeVar
from weakref import WeakSet

__all__ = ["RandomSource", "UniformSource", "new_rng", "this_process"]

T = TypeVar("T")

_PROGRAM = os.urandom(8).hex()
_rngs = WeakSet[random.Random]()


def this_process() -> str:
    """Return a name that no other process has, not even a forked one. Do not keep it in an object,
    whose copies would share it.
    """
    return f"{os.getpid()}-{_PROGRAM}"


def new_rng() -> random.Random:
    """Return a generator that draws other numbers in a forked child. It is not for secrets."""
    rng = random.Random()  # noqa: S311
    _rngs.add(rng)
    return rng


def _reseed() -> None:
    for rng in _rngs:
        rng.seed()


if hasattr(os, "register_at_fork"):  # not on Windows, which has no fork
    os.register_at_fork(after_in_child=_reseed)


class UniformSource(Protocol):
    """A source of floats from 0.0 up to, but not including, 1.0. Enough for the jitter of delays,
    which callers may compute with a source of their own.
    """

    def random(self) -> float: ...


class RandomSource(UniformSource, Protocol):
    """A source of random numbers and choices, such as `random.Random`."""

    def randrange(self, start: int, stop: int | None = None, /) -> int: ...

    def getrandbits(self, k: int, /) -> int: ...

    def choice(self, seq: Sequence[T]) -> T: ...

    def sample(self, population: Sequence[T], k: int) -> list[T]: ...

    def shuffle(self, x: MutableSequence[Any]) -> None: ...

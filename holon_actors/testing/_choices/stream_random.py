"""A `random.Random` whose numbers are draws on the tape."""

from __future__ import annotations

import random
from typing import Any

from holon_actors.testing._choices.tape import Stream

_PARTS = 1 << 53


class StreamRandom(random.Random):
    """Draws from a stream. It has no state of its own, so `getstate` and `setstate` raise an
    error.
    """

    def __init__(self, stream: Stream) -> None:
        self._draw = stream.draw
        super().__init__(0)

    def random(self) -> float:
        return self._draw("random", _PARTS) / _PARTS

    def getrandbits(self, k: int, /) -> int:
        return self._draw("bits", 1 << k) if k else 0

    def _randbelow(self, n: int) -> int:
        # choice, randrange, shuffle and sample call this. One draw shrinks better than several.
        return self._draw("below", n)

    def seed(self, *args: Any, **options: Any) -> None:
        """Do nothing, as the numbers come from the tape."""

    def getstate(self) -> tuple[Any, ...]:
        raise NotImplementedError("a simulation's random state is its tape: use sim.tape")

    def setstate(self, state: Any) -> None:
        raise NotImplementedError("a simulation's random state is its tape: use sim.tape")

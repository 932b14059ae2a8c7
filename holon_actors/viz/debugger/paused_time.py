"""Keeps time limits from running out while a flow is paused.

In an async flow, `flows.timeout` is an `asyncio.Timeout`, which `StoppedLimits` reschedules. In a
sync flow it reads the flow's clock, which `PausedClock` holds back.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from holon_actors.flows import FlowClock


class PausedClock:
    """The clock of a synchronous flow, which stands still during its pauses."""

    def __init__(self, clock: FlowClock) -> None:
        self._clock = clock
        self._paused_s = 0.0

    def monotonic(self) -> float:
        """Return the seconds since a fixed moment, without the pauses."""
        return self._clock.monotonic() - self._paused_s

    def sleep(self, seconds: float) -> None:
        """Block the calling thread."""
        self._clock.sleep(seconds)

    def random(self) -> float:
        """Return a random number in [0, 1)."""
        return self._clock.random()

    def forget_since(self, started: float) -> None:
        """Leave out the time since `monotonic()` was `started`."""
        self._paused_s += self.monotonic() - started


class StoppedLimits:
    """The time limits that are stopped because a node within is paused. Used on the event loop of
    the flow.

    Several branches within one limit may be paused. The limit runs on after the last pause.
    """

    def __init__(self) -> None:
        # For each stopped limit: the number of pauses within it, and the seconds that it has left.
        self._stopped: dict[asyncio.Timeout, tuple[int, float]] = {}

    def stop(self, limits: Sequence[asyncio.Timeout]) -> None:
        """Stop the limits around a node that pauses."""
        now = asyncio.get_running_loop().time()
        for limit in limits:
            pauses, left_s = self._stopped.get(limit, (0, 0.0))
            if not pauses:
                ends = limit.when()
                if ends is None or limit.expired():
                    continue
                left_s = ends - now
                try:
                    limit.reschedule(None)
                except RuntimeError:  # the flow has left the limit, as its task was cancelled
                    continue
            self._stopped[limit] = pauses + 1, left_s

    def start(self, limits: Sequence[asyncio.Timeout]) -> None:
        """Let the limits run on that `stop` has stopped."""
        now = asyncio.get_running_loop().time()
        for limit in limits:
            if limit not in self._stopped:
                continue
            pauses, left_s = self._stopped.pop(limit)
            if pauses > 1:
                self._stopped[limit] = pauses - 1, left_s
            else:
                # `reschedule` raises if the flow has left the limit, as its task was cancelled.
                with suppress(RuntimeError):
                    limit.reschedule(now + left_s)

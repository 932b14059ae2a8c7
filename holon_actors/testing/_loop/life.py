"""The lives of simulated nodes, and their clocks.

The actor system of a node is created in a context of its own, so that all callbacks that it
schedules carry the `Life` of the node in their context. The event loop drops the callbacks of a
crashed node and holds back those of a paused node. A restart starts a new life, and callbacks of
the old life never run again.
"""

import asyncio
from contextvars import Context, ContextVar
from dataclasses import dataclass, field

UP = "up"
PAUSED = "paused"
CRASHED = "crashed"

_PARTS = 1_000_000_000  # The rate of a clock is in billionths of the true rate.


@dataclass(slots=True, eq=False, repr=False)
class Clock:
    """The clock of a node, relative to the true virtual time. All times are whole nanoseconds."""

    # At the true time `_true_ns` the clock showed `_local_ns`, and it has run at `_rate` since.
    _true_ns: int = 0
    _local_ns: int = 0
    _rate: int = _PARTS

    @property
    def drift(self) -> float:
        """The seconds that the clock gains in a second."""
        return (self._rate - _PARTS) / _PARTS

    def local(self, true_ns: int) -> int:
        """Return the time that the clock shows at a true time."""
        return self._local_ns + (true_ns - self._true_ns) * self._rate // _PARTS

    def true(self, local_ns: int) -> int:
        """Return the first true time at which the clock shows at least `local_ns`."""
        return self._true_ns - (self._local_ns - local_ns) * _PARTS // self._rate

    def lasting(self, local_ns: int) -> int:
        """Return the true time in which the clock advances by `local_ns`."""
        return -(-local_ns * _PARTS // self._rate)  # rounded up

    def set(self, true_ns: int, step_ns: int, drift_ppb: int | None) -> None:
        """Let the clock jump by `step_ns` at a true time. `drift_ppb` is its new gain in
        nanoseconds per second; None: as before.
        """
        self._local_ns = self.local(true_ns) + step_ns
        self._true_ns = true_ns
        if drift_ppb is not None:
            self._rate = _PARTS + drift_ppb


@dataclass(eq=False, slots=True, weakref_slot=True)
class Life:
    """The life of a node, from a start to a crash or to the end of the run."""

    node: str
    number: int  # from 1
    clock: Clock
    context: Context
    state: str = UP
    held: list[asyncio.Handle] = field(default_factory=list)  # callbacks due during a pause


NODE: ContextVar[Life | None] = ContextVar("holon_simulated_node", default=None)

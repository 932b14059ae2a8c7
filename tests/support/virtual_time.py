"""An event loop on virtual time: where a real loop would sleep, this one jumps.

Whatever waits on the loop's timers (`asyncio.sleep`, `timeout`, `call_later`) is driven
without waiting, in exact order, and `loop.time()` reads what it would have. Time stands still
while callbacks run. Threads are real: a loop with nothing scheduled waits for them.
"""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Coroutine
from typing import Any


class JumpingSelector(selectors.DefaultSelector):
    """Instead of waiting for a time, says that the time has passed."""

    def __init__(self) -> None:
        super().__init__()
        self.now_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout is None:
            return super().select(None)
        ready = super().select(0)
        if not ready and timeout > 0:
            self.now_s += timeout
        return ready


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    """A selector loop whose clock moves only by jumping to the next timer."""

    def __init__(self) -> None:
        self._jumping = JumpingSelector()
        super().__init__(self._jumping)

    def time(self) -> float:
        """Virtual seconds since the loop was made."""
        return self._jumping.now_s

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        """Wait for the threads however long they take: a time limit would be jumped over."""
        await super().shutdown_default_executor()


def run_virtual[T](main: Coroutine[Any, Any, T]) -> T:
    """Run `main` to its end on a new virtual-time loop, and close the loop."""
    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        return runner.run(main)

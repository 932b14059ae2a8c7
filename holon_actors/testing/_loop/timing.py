"""True time for the network and the disks, in whole nanoseconds.

The clock of a node may be skewed, and `loop.time()` returns the time of the node whose code is
running. The delays of frames and syncs must not depend on it.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any, cast

from holon_actors.testing._choices.chance import S


class Timing:
    """Reads the virtual time of a `SimLoop` and sets timers on it. Works with the clock of any
    other loop too.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop: Any = loop
        self._virtual = hasattr(loop, "now_ns")
        # The context of callbacks that belong to no node, which no crash or pause can stop.
        self.neutral = Context()

    @property
    def now_ns(self) -> int:
        return int(self._loop.now_ns) if self._virtual else round(self._loop.time() * S)

    @property
    def is_over(self) -> bool:
        """True once the loop has closed, and takes no timer."""
        return bool(self._loop.is_closed())

    def call_at_ns(
        self, due_ns: int, callback: Callable[..., None], *args: Any, context: Context
    ) -> asyncio.TimerHandle:
        """Call `callback` at the given time, or in the next iteration of the loop if the time has
        passed.
        """
        if self._virtual:
            timer = self._loop.call_at_ns(due_ns, callback, *args, context=context)
        else:
            timer = self._loop.call_at(due_ns / S, callback, *args, context=context)
        return cast("asyncio.TimerHandle", timer)

    def soon(self, callback: Callable[..., None], *args: Any, context: Context) -> None:
        """Call `callback` in the next iteration of the loop."""
        self._loop.call_soon(callback, *args, context=context)

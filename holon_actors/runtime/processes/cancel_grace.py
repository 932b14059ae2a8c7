"""The option `cancel_grace`: how long a call in a worker process may go on without its caller.

A cancellation or a timeout normally ends the process, and its replacement has to load the model
again. With a *grace*, the function that runs gets some time to return, and the process stays. The
process is told to start no further stage meanwhile.

The engine does not know which stage a process is running. So stages that share a process have the
shortest of their graces.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop, TimerHandle

    from holon_actors.flows import Flow


def declared_grace_s(flow: Flow[Any, Any], outer_s: float | None) -> float | None:
    """Return a flow's own `cancel_grace`, or else `outer_s`, that of the flow around it."""
    meta = flow.given_meta
    if meta is None or meta.cancel_grace is None:
        return outer_s
    return cast("float", meta.cancel_grace)  # `FlowMeta` has converted it to seconds.


def shortest_grace_s(flow: Flow[Any, Any], outer_s: float | None) -> float | None:
    """Return the grace of a flow that runs in one process, or None if a function in it has none."""
    grace_s = declared_grace_s(flow, outer_s)
    of_parts = [shortest_grace_s(part.flow, grace_s) for part in flow.body.parts]
    declared = [seconds for seconds in of_parts if seconds is not None]
    if len(declared) < len(of_parts):
        return None
    return min(declared, default=grace_s)


class CancelGraces:
    """The calls of one engine that are in their grace. Each is known by the function that ends its
    process.
    """

    def __init__(self, loop: AbstractEventLoop) -> None:
        self._loop = loop
        self._timers: dict[Callable[[], None], TimerHandle] = {}
        self._suspensions = 0

    @property
    def is_suspended(self) -> bool:
        """True during a shutdown, when no call gets a grace."""
        return self._suspensions > 0

    def begin(self, terminate: Callable[[], None], grace_s: float) -> None:
        """Call `terminate` after `grace_s` seconds. A repeated call does not extend that time."""
        if terminate not in self._timers:
            self._timers[terminate] = self._loop.call_later(grace_s, terminate)

    def discard(self, terminate: Callable[[], None]) -> None:
        """Forget a call that has ended. Its timer would end the next call of that process."""
        timer = self._timers.pop(terminate, None)
        if timer is not None:
            timer.cancel()

    def suspend(self) -> None:
        """End the processes of all calls that are in their grace, and give no further grace."""
        self._suspensions += 1
        for terminate in tuple(self._timers):
            self.discard(terminate)
            terminate()

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Like `suspend`, but only within the block."""
        self.suspend()
        try:
            yield
        finally:
            self._suspensions -= 1

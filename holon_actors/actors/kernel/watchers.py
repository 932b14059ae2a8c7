"""Lets code that is not an actor watch an actor, and be told when it ends."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.cell_base import CellBase
from holon_actors.actors.kernel.lifecycle.construction import release_loop
from holon_actors.actors.kernel.reasons import NODE_LOST, STOPPED
from holon_actors.actors.kernel.signals import Signal, Terminated

if TYPE_CHECKING:
    from holon_actors.actors.kernel.ref import ActorRef


class WatcherBase:
    """Base of the `Watcher`s that are no actors. Subclasses override `_signal`."""

    __slots__ = ()

    @property
    def has_stopped(self) -> bool:
        """True if the watcher needs no notification any more."""
        return False

    def note_watch(self, ref: ActorRef[Any]) -> None:
        """Do nothing: only an actor keeps a list of what it watches."""

    def forget_watch(self, ref: ActorRef[Any]) -> None:
        """Do nothing, as `note_watch` has stored nothing."""

    def _signal(self, signal: Signal, sender: object = None) -> None:
        raise NotImplementedError


class EndWaiter(WatcherBase):
    """Resolves a future with the reason when the watched actor has ended."""

    __slots__ = ("reason",)

    def __init__(self, reason: asyncio.Future[str]) -> None:
        self.reason = reason

    def _signal(self, signal: Signal, sender: object = None) -> None:
        if isinstance(signal, Terminated) and not self.reason.done():
            self.reason.set_result(signal.reason)


def reason_after_shutdown(ref: ActorRef[Any]) -> str:
    """Return how an actor has ended, for a caller whose own system has been shut down."""
    if isinstance(ref, CellBase):
        return ref.stop_reason or STOPPED
    return NODE_LOST


async def wait_stopped(ref: ActorRef[Any], timeout_s: float | None) -> str:
    """Wait for the end of an actor, see `ActorRef.wait_stopped`."""
    loop = ref.system.loop
    if asyncio.get_running_loop() is not loop:
        if loop.is_closed():
            return reason_after_shutdown(ref)
        release_loop()
        crossing = asyncio.run_coroutine_threadsafe(wait_stopped(ref, timeout_s), loop)
        return await asyncio.wrap_future(crossing)
    waiter = EndWaiter(loop.create_future())
    ref._add_watcher(waiter)
    try:
        async with asyncio.timeout(timeout_s):
            return await waiter.reason
    finally:
        ref._remove_watcher(waiter)

"""Watches between the actors of two processes, over a pipe."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from holon_transports import Buffer

from holon_actors.actors.kernel.reasons import KILLED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Signal, Terminated
from holon_actors.actors.kernel.watchers import Watcher
from holon_actors.actors.process import _protocol

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell
    from holon_actors.actors.process.rpc import RpcConnection

__all__ = ["ProcessWatches"]


class _WatcherProxy(Watcher):
    """A proxy for a watcher in the other process."""

    __slots__ = ("_number", "_watches", "target")

    def __init__(self, watches: ProcessWatches, number: int, target: ActorRef[Any]) -> None:
        self._watches = watches
        self._number = number
        self.target = target

    def _signal(self, signal: Signal, sender: ActorRef[Any] | None = None) -> None:
        if isinstance(signal, Terminated):
            self._watches.ended(self._number, signal.reason)


class ProcessWatches:
    """The watches between the actors of two processes, in both directions."""

    def __init__(self, rpc: RpcConnection) -> None:
        self._rpc = rpc
        self._watched: dict[int, tuple[ActorRef[Any], Cell]] = {}
        self._numbers: dict[tuple[ActorRef[Any], Cell], int] = {}
        self._served: dict[int, _WatcherProxy] = {}
        self.handlers: dict[int, Callable[[list[Any], Sequence[Buffer]], None]] = {
            _protocol.WATCH: self._watch,
            _protocol.UNWATCH: self._unwatch,
            _protocol.ENDED: self._ended,
        }

    def add(self, ref: ActorRef[Any], watcher: Cell) -> None:
        """Have `watcher`, of this process, notified of the end of `ref`, of the other process."""
        if watcher is self._rpc.actor_cell:
            # The process actor watches by its cell in the system that spawned it, as that cell
            # outlives this process.
            self._rpc.send_item((_protocol.WATCH, str(ref.address), 0))
            return
        if (ref, watcher) in self._numbers:
            return
        number = self._rpc.number()
        self._watched[number] = (ref, watcher)
        self._numbers[ref, watcher] = number
        self._rpc.send_item((_protocol.WATCH, str(ref.address), number))

    def remove(self, ref: ActorRef[Any], watcher: Cell) -> None:
        """Undo `add`."""
        if watcher is self._rpc.actor_cell:
            self._rpc.send_item((_protocol.UNWATCH, 0, str(ref.address)))
            return
        number = self._numbers.pop((ref, watcher), None)
        if number is not None:
            del self._watched[number]
            self._rpc.send_item((_protocol.UNWATCH, number, None))

    def ended(self, number: int, reason: str) -> None:
        """Notify the other process of the end of a watched actor."""
        if self._served.pop(number, None) is not None:
            self._rpc.send_item((_protocol.ENDED, number, reason))

    def end(self) -> None:
        """End all watches with the pipe. Watchers of the other process's actors get `Terminated`
        with the reason "killed".
        """
        for ref, watcher in list(self._watched.values()):
            watcher._signal(Terminated(ref, KILLED), ref)
        self._watched.clear()
        self._numbers.clear()
        served, self._served = self._served, {}
        for proxy in served.values():
            proxy.target._remove_watcher(proxy)  # type: ignore[arg-type]  # see _Watcher

    def _watch(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        target = self._rpc.ref_of(item[1])
        proxy = self._served[item[2]] = _WatcherProxy(self, item[2], target)
        target._add_watcher(proxy)  # type: ignore[arg-type]  # see _Watcher

    def _unwatch(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        proxy = self._served.pop(item[1], None)
        if proxy is not None:
            proxy.target._remove_watcher(proxy)  # type: ignore[arg-type]  # see _Watcher

    def _ended(self, item: list[Any], buffers: Sequence[Buffer]) -> None:
        ref, watcher = self._watched.pop(item[1], (None, None))
        if ref is not None and watcher is not None:
            del self._numbers[ref, watcher]
            watcher._signal(Terminated(ref, item[2]), ref)

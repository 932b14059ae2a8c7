"""Finds the actor of this system that another node has named by its address.

An address with a uid means one actor. An address without a uid means whichever actor lives at the
path, and gets a `PathRef`, which looks the actor up each time it is used.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.address import Address
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.ref import ActorRef, DeadRef, Watcher
from holon_actors.actors.kernel.signals import Signal, Terminated
from holon_actors.actors.kernel.watchers import WatcherBase
from holon_actors.typed_values.setting_checks import Duration

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


class PathRef(ActorRef[Any]):
    """A reference to whichever actor lives at a path when the reference is used. A watch is on the
    actor that lives there when the watch starts.
    """

    __slots__ = ("_address", "_latest", "system")

    def __init__(self, system: ActorSystem, address: Address) -> None:
        self.system = system
        self._address = address
        self._latest: ActorRef[Any] | None = None

    @property
    def address(self) -> Address:
        return self._address

    def now(self) -> ActorRef[Any]:
        """Return the actor that lives at the path now, or a `DeadRef`."""
        latest = self._latest
        if latest is None or not latest.is_alive:
            latest = self._latest = self.system._cell_at(self._address.path)
        return latest or _inside_process(self.system, self._address)

    def forget_latest(self) -> None:
        """Let go of the actor that was found last. The next use looks the path up again."""
        self._latest = None

    def tell(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        self.now().tell(message, sender)

    async def ask(
        self, message: Any, timeout: Duration | None = None, *, sender: ActorRef[Any] | None = None
    ) -> Any:
        return await self.now().ask(message, timeout, sender=sender)

    async def send(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        await self.now()._send_to_mailbox(message, sender)

    def stop(self, *, drain: bool = False) -> None:
        self.now().stop(drain=drain)

    def kill(self) -> None:
        self.now().kill()

    @property
    def is_alive(self) -> bool:
        return self.now().is_alive

    def _add_watcher(self, watcher: Watcher) -> None:
        if not watcher.has_stopped:
            watcher.note_watch(self)
            self.now()._add_watcher(_PathWatch(self, watcher))

    def _remove_watcher(self, watcher: Watcher) -> None:
        watcher.forget_watch(self)
        self.now()._remove_watcher(_PathWatch(self, watcher))

    def _status(self) -> tuple[int, str]:
        return self.now()._status()


class _PathWatch(WatcherBase):
    """Reports the end of an actor with the reference by path that `watcher` has watched.

    Two with the same reference and watcher are equal, so that a new one can cancel the watch.
    """

    __slots__ = ("_ref", "_watcher")

    def __init__(self, ref: PathRef, watcher: Watcher) -> None:
        super().__init__()
        self._ref = ref
        self._watcher = watcher

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, _PathWatch):
            return False
        return self._ref == other._ref and self._watcher == other._watcher

    def __hash__(self) -> int:
        return hash((self._ref, self._watcher))

    def _signal(self, signal: Signal, sender: object = None) -> None:
        if isinstance(signal, Terminated):
            self._watcher._signal(Terminated(self._ref, signal.reason), self._ref)


def own_ref(system: ActorSystem, address: Address) -> ActorRef[Any]:
    """Return the reference for an address of this system."""
    if address.uid is None:
        if address.path == "/system/admin":
            system._start_admin_of_host()
        return PathRef(system, address)
    cell = system._cell_at(address.path)
    if cell is not None and cell.uid == address.uid:
        return cell
    return _inside_process(system, address)


def _inside_process(system: ActorSystem, address: Address) -> ActorRef[Any]:
    """Return the reference to an actor below a process actor, or a `DeadRef`."""
    processes = system._process_table
    inside = None if processes is None else processes.find(address)
    return inside or DeadRef(system, address)


def is_protected(ref: ActorRef[Any]) -> bool:
    """Return whether other nodes may not stop an actor: the roots of the tree, the system's own
    actors, and the parent of keyed actors.
    """
    cell = ref.now() if isinstance(ref, PathRef) else ref
    if not isinstance(cell, Cell):
        return False
    return cell.parent_cell is None or cell.has_keyed_children or cell.path.startswith("/system/")

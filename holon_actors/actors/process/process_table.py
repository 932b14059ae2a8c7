"""What all process actors of one system share.

The table connects to the fork server when the first process is needed. It finds the actors that
live inside those processes, for which the system has no cells. It also makes the calls of
`self.system` that a process passes up.

A *process actor* is an actor with `dispatcher="process"`. The *fork server* is the helper process
that forks the processes of such actors. A *cell* is the kernel's object for one actor in this
process.
"""

from __future__ import annotations

import pickle
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from holon_actors.actors.errors import HandlerExited
from holon_actors.actors.kernel.address import Address
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.process.cell import ProcessCell
from holon_actors.actors.process.forkserver import ForkServer
from holon_actors.actors.process.forkserver_process import ForkServerProcess
from holon_actors.actors.process.pickling import unpacked_arguments

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


# The members of the system that an actor in a process may use.
_CALLS: Final = frozenset(
    {
        "spawn",
        "spawn_pool",
        "_pool_removal",
        "_pool_size",
        "_resize_pool",
        "spawn_remote",
        "lookup",
        "snapshot",
        "statistics",
        "connect",
        "shutdown",
        *(
            f"{groups}.{method}"
            for groups in ("groups", "cluster.groups")
            for method in ("join", "leave", "members", "names", "subscribe", "unsubscribe")
        ),
        "cluster.members",
        "cluster.join",
        "cluster.leave",
        "cluster.down",
    }
)


class ProcessTable:
    """The actor processes of a system. Created when the first one is needed."""

    def __init__(self, system: ActorSystem) -> None:
        self._system = system
        self._forkserver: ForkServer | None = None
        # A fork server for this system alone, in place of the shared one. It ends with the system.
        self.own_server: ForkServerProcess | None = None

    def forkserver(self) -> ForkServer:
        """Return the fork server, started if there is none. Raises `OSError`."""
        if self._forkserver is None:
            run_in_context = self._system._context.copy().run
            self._forkserver = run_in_context(
                ForkServer, self._system.loop, self._lost, self.own_server
            )
        return self._forkserver

    def _lost(self, forkserver: ForkServer) -> None:
        if self._forkserver is forkserver:
            self._forkserver = None

    def find(self, address: Address) -> ActorRef[Any] | None:
        """Return the reference to an actor that lives in the process of a process actor, or None if
        no process actor is above the address.
        """
        cell = self._above(address.path)
        return None if cell is None else cell.ref_inside(address)

    def lookup(self, path: str) -> ActorRef[Any] | None:
        """Return the live actor at a path in the process of a process actor, or None."""
        cell = self._above(path)
        uid = None if cell is None or cell.child is None else cell.child.actors.get(path)
        if cell is None or uid is None:
            return None
        return cell.ref_inside(Address(cell.address.system, path, uid, cell.address.endpoint))

    def _above(self, path: str) -> ProcessCell | None:
        """Return the nearest process actor among the ancestors of a path, or None."""
        while path := path.rpartition("/")[0]:
            cell = self._system._cell_at(path)
            if isinstance(cell, ProcessCell):
                return cell
        return None

    def report_actor(self, path: str, uid: int | None) -> None:
        """Note that an actor in one of the processes has started or, without `uid`, stopped.

        Only a system that is itself in a process needs this, to pass the news further up.
        """

    async def call(self, name: str, arguments: bytes) -> bytes:
        """Make a call of the system for an actor in a process, and return the pickled result.
        Raises what the call raises.
        """
        assert name in _CALLS
        args, kwargs = unpacked_arguments(arguments)
        try:
            result = attrgetter(name)(self._system)
            if callable(result):
                result = result(*args, **kwargs)
            if hasattr(result, "__await__"):
                result = await result
        except (SystemExit, KeyboardInterrupt) as leaving:  # An actor's constructor has raised it.
            raise HandlerExited(self._system.name, name, leaving) from leaving
        return pickle.dumps(result)

    async def close(self) -> None:
        """End all remaining processes and the fork server."""
        if self._forkserver is not None:
            await self._forkserver.close()
            self._forkserver = None
        if self.own_server is not None:
            self.own_server.kill()

"""Keeps `holon dashboard` connected to a system, even if that system restarts.

A background task connects, waits until a request finds the connection lost, and connects again.
Requests fail in between. Only an error of the first attempt ends the command.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import psutil

from holon_actors.actors.admin import ListActors, LoopBlocked, local_systems
from holon_actors.actors.runtime_folder import LocalSystem, systems_elsewhere
from holon_actors.cli.attach.connection import Attached, attached
from holon_actors.cli.attach.errors import NodeNotReached
from holon_actors.cli.attach.targets import Access, AttachTarget, find_target
from holon_actors.errors import HolonError

_PAUSE_S = 1.0  # between two attempts to connect, and between two checks
_SMALL_REQUEST = ListActors("/system", "path", 0, 1, 1)  # lists at most one actor


class FollowedSystem:
    """A connection that is opened again whenever it is lost. Made by `followed`."""

    def __init__(self, target: AttachTarget, access: Access, *, is_named: bool = False) -> None:
        self.label = target.label
        self._is_named = is_named  # The user has chosen the system by its name.
        self._program = None if target.local is None else _identify_program(target.local)
        self._neighbours: set[LocalSystem] = set()  # These have run beside it.
        self._target = target
        self._access = access
        self._system: Attached | None = None  # None while there is no connection
        self._first_connection: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._lost = asyncio.Event()
        self._last_error: Exception = NodeNotReached(target.label, "not connected yet")

    @property
    def blocked(self) -> LoopBlocked | None:
        """What blocks the system's event loop, if the last response came from outside of it."""
        return None if self._system is None else self._system.blocked

    @property
    def why_unreachable(self) -> str | None:
        """Why there is no connection, or None. A loss is noticed only by a request."""
        return None if self._system is not None else str(self._last_error)

    async def check_regularly(self) -> None:
        """Send small requests until cancelled, so that a loss is noticed even while idle."""
        while True:
            await asyncio.sleep(_PAUSE_S)
            with suppress(HolonError):
                await self.ask(_SMALL_REQUEST)

    async def ask(self, request: Any, timeout_s: float | None = None) -> Any:
        """Send a request and return the response. Raises the errors of `Attached.ask`, and
        `NodeNotReached` while the system is away.
        """
        system = self._system
        if system is None:
            error = self._last_error
            raise NodeNotReached(self.label, getattr(error, "reason", str(error)))
        try:
            return await system.ask(request, timeout_s)
        except NodeNotReached as error:
            if system is self._system:
                self._system = None
                self._last_error = error
                self._lost.set()
            raise

    async def keep(self) -> None:
        """Connect, and connect again after each loss. Raises the error of the first attempt."""
        target = self._target
        while True:
            try:
                async with attached(target, self._access) as self._system:
                    self._lost.clear()
                    if target.local is not None:
                        self._neighbours = _list_local_systems() - {target.local}
                    if not self._first_connection.done():
                        self._first_connection.set_result(None)
                    await self._lost.wait()
            except HolonError as error:
                if not self._first_connection.done():
                    raise
                self._last_error = error
            successor = None
            while successor is None:
                await asyncio.sleep(_PAUSE_S)
                successor = self._find_again(target)
            target = successor

    def _find_again(self, target: AttachTarget) -> AttachTarget | None:
        """Return the successor of a local system, as a new process has another socket."""
        if target.local is None:
            return target
        successors = [system for system in _list_local_systems() if self._is_successor(system)]
        if len(successors) != 1:
            reason = "several systems could be its successor" if successors else "it has ended"
            self._last_error = NodeNotReached(self.label, reason)
            return None
        (successor,) = successors
        self.label = f"{successor.name} (pid {successor.pid})"
        return AttachTarget(self.label, successor)

    def _is_successor(self, system: LocalSystem) -> bool:
        """Many programs have a system with a default name. So the name suffices only if the user
        has given it.
        """
        first = self._target.local
        assert first is not None
        if system.name != first.name or system in self._neighbours:
            return False
        has_same_endpoint = first.endpoint is not None and system.endpoint == first.endpoint
        is_same_program = self._program is not None and _identify_program(system) == self._program
        return self._is_named or has_same_endpoint or is_same_program

    async def wait_connected(self, keeping: asyncio.Task[None]) -> None:
        """Wait for the first connection that `keep` makes in a task. Raises its error."""
        await asyncio.wait((self._first_connection, keeping), return_when=asyncio.FIRST_COMPLETED)
        if keeping.done():
            keeping.result()


def _list_local_systems() -> set[LocalSystem]:
    return {*local_systems(), *systems_elsewhere()}


def _identify_program(system: LocalSystem) -> tuple[str, ...] | None:
    """Return the directory and the command line of a system's process, or None if it is gone."""
    try:
        process = psutil.Process(system.pid)
        return process.cwd(), *process.cmdline()
    except psutil.Error:
        return None


@asynccontextmanager
async def followed(
    endpoint: str | None, access: Access, *, checks: bool = False
) -> AsyncIterator[FollowedSystem]:
    """Follow a system for as long as the block runs. With `checks`, `why_unreachable` stays up to
    date. Raises the errors of `find_target`, and `NodeNotReached`.
    """
    target = find_target(endpoint)
    is_named = target.local is not None and endpoint == target.local.name
    system = FollowedSystem(target, access, is_named=is_named)
    # One task both opens and closes the connection, because the connection has tasks of its own.
    keeping = asyncio.create_task(system.keep())
    tasks = [keeping]
    if checks:
        tasks.append(asyncio.create_task(system.check_regularly()))
    try:
        await system.wait_connected(keeping)
        yield system
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

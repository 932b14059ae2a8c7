"""What a client has for each event loop that uses it, until that loop ends."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from typing import Any, Generic, TypeVar
from weakref import WeakSet

S = TypeVar("S")


class LoopStates(Generic[S]):
    """A state for each event loop, such as connections. It is closed and dropped when the loop
    shuts down, as at the end of `asyncio.run`. That of a loop which is only closed is dropped when
    the next one comes.

    A forked process has states of its own. It keeps those of its parent, unused: closing one would
    end a connection of the parent.
    """

    def __init__(self, close: Callable[[S], Awaitable[object]] | None = None) -> None:
        self._close = close
        self._states: dict[tuple[int, asyncio.AbstractEventLoop], S] = {}  # with the process id

    def get(self) -> S | None:
        """Return the state of the running loop, if it has one."""
        return self._states.get((os.getpid(), asyncio.get_running_loop()))

    def is_inherited(self) -> bool:
        """Return whether the latest state is that of a parent process."""
        return next(reversed(self._states.copy()), (os.getpid(),))[0] != os.getpid()

    def put(self, state: S) -> S:
        """Set and return the state of the running loop."""
        loop = asyncio.get_running_loop()
        for pid, other in self._states.copy():
            if pid == os.getpid() and other.is_closed():
                self._states.pop((pid, other), None)
        self._states[os.getpid(), loop] = state
        if not hasattr(loop, "holon_platform"):  # a simulation reports generators that are open
            _users_of(loop).add(self)
        return state

    async def _release(self) -> None:
        state = self._states.pop((os.getpid(), asyncio.get_running_loop()), None)
        if state is not None and self._close is not None:
            await self._close(state)


def _users_of(loop: asyncio.AbstractEventLoop) -> WeakSet[LoopStates[Any]]:
    """Return those that a loop releases. Its only hook for that is to close async generators."""
    users: WeakSet[LoopStates[Any]] | None = vars(loop).get("holon_states")
    if users is None:
        users = vars(loop)["holon_states"] = WeakSet()
        generator = vars(loop)["holon_release"] = _release_at_end(users)
        with suppress(StopIteration):
            generator.asend(None).send(None)
    return users


async def _release_at_end(users: WeakSet[LoopStates[Any]]) -> AsyncGenerator[None, None]:
    async with AsyncExitStack() as releases:
        try:
            yield
        finally:
            for user in users:
                releases.push_async_callback(user._release)

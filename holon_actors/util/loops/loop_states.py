"""Lets one client be used from several event loops, with separate connections for each.

Connections of asyncio belong to the loop that opened them. So a client keeps them in `LoopStates`,
which has one *state* for each loop and closes it when that loop shuts down.
"""

import asyncio
import os
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from typing import Any
from weakref import WeakSet


class LoopStates[S]:
    """A state for each event loop, such as connections. It is closed and dropped when the loop
    shuts down, as at the end of `asyncio.run`. If a loop is closed without a shutdown, its state is
    dropped when the next state is added.

    A forked process has states of its own. It keeps those of its parent, unused: closing one would
    end a connection of the parent.
    """

    def __init__(self, close: Callable[[S], Awaitable[object]] | None = None) -> None:
        self._close = close
        self._states: dict[tuple[int, asyncio.AbstractEventLoop], S] = {}  # by process id and loop

    def get(self) -> S | None:
        """Return the state of the running loop, if it has one."""
        return self._states.get((os.getpid(), asyncio.get_running_loop()))

    def is_inherited(self) -> bool:
        """Return whether the latest state is that of a parent process."""
        keys = list(self._states.copy())  # another thread may change the dict
        if not keys:
            return False
        latest_pid, _ = keys[-1]
        return latest_pid != os.getpid()

    def put(self, state: S) -> S:
        """Set and return the state of the running loop."""
        loop = asyncio.get_running_loop()
        for pid, other in self._states.copy():
            if pid == os.getpid() and other.is_closed():
                self._states.pop((pid, other), None)
        self._states[os.getpid(), loop] = state
        # A simulation would report the generator of `_users_of` as left open.
        if not hasattr(loop, "holon_platform"):
            _users_of(loop).add(self)
        return state

    async def _release(self) -> None:
        state = self._states.pop((os.getpid(), asyncio.get_running_loop()), None)
        if state is not None and self._close is not None:
            await self._close(state)


def _users_of(loop: asyncio.AbstractEventLoop) -> WeakSet[LoopStates[Any]]:
    """Return the `LoopStates` whose states a loop releases when it shuts down.

    A loop's only hook for its shutdown is that it closes async generators, so this starts one.
    """
    users: WeakSet[LoopStates[Any]] | None = vars(loop).get("holon_states")
    if users is None:
        users = vars(loop)["holon_states"] = WeakSet()
        generator = vars(loop)["holon_release"] = _release_at_end(users)
        with suppress(StopIteration):
            generator.asend(None).send(None)
    return users


async def _release_at_end(users: WeakSet[LoopStates[Any]]) -> AsyncGenerator[None]:
    async with AsyncExitStack() as releases:
        try:
            yield
        finally:
            for user in users:
                releases.push_async_callback(user._release)

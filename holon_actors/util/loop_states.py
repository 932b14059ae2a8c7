"""What a client has for each event loop that uses it, until that loop ends."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from typing import Any, Generic, TypeVar
from weakref import WeakSet

S = TypeVar("S")


class LoopStates(Generic[S]):
    """A state for each event loop, such as connections. It is closed and dropped when the loop
    shuts down, as at the end of `asyncio.run`. That of a loop which is only closed is dropped when
    the next one comes.
    """

    def __init__(self, close: Callable[[S], Awaitable[object]] | None = None) -> None:
        self._close = close
        self._states: dict[asyncio.AbstractEventLoop, S] = {}

    def get(self) -> S | None:
        """Return the state of the running loop, if it has one."""
        return self._states.get(asyncio.get_running_loop())

    def put(self, state: S) -> S:
        """Set and return the state of the running loop."""
        loop = asyncio.get_running_loop()
        for other in self._states.copy():
            if other.is_closed():
                self._states.pop(other, None)
        self._states[loop] = state
        if not hasattr(loop, "holon_platform"):  # a simulation reports generators that are open
            _users_of(loop).add(self)
        return state

    async def _release(self) -> None:
        state = self._states.pop(asyncio.get_running_loop(), None)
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

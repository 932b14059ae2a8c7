"""Holds the items of a stored actor's stream until the state that they have seen is stored."""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from holon_actors.actors.kernel.state_guard import StateGuard


@dataclass(slots=True)
class _Held:
    item: Any
    reached: asyncio.Future[None] | None = None  # With this, the entry stands for no item.
    is_released: bool = False


class HeldItems:
    """The items of one stream that wait. They leave in their order, however they are released.

    `refuse` is called if the state that an item has seen is lost. No later item is sent then.
    """

    def __init__(
        self, guard: StateGuard, send: Callable[[Any], None], refuse: Callable[[], None]
    ) -> None:
        self._guard = guard
        self._send = send
        self._refuse = refuse
        self._entries: deque[_Held] = deque()
        self._is_refused = False

    @property
    def must_hold(self) -> bool:
        """False if the next item may be sent at once."""
        return bool(self._entries) or self._guard.holds_outputs

    def put(self, item: Any) -> None:
        """Send an item later. It must be a copy."""
        self._hold(_Held(item))

    async def wait_sent(self) -> None:
        """Wait until the present state is stored and all items have left, or are refused."""
        if self.must_hold:
            reached = asyncio.get_running_loop().create_future()
            self._hold(_Held(None, reached))
            await reached

    def _hold(self, entry: _Held) -> None:
        self._entries.append(entry)
        self._guard.hold(partial(self._release, entry))

    def _release(self, entry: _Held, error: BaseException | None) -> None:
        entry.is_released = True
        if error is not None:
            self._is_refused = True
            self._refuse()
        while self._entries and self._entries[0].is_released:
            first = self._entries.popleft()
            if first.reached is not None:
                if not first.reached.done():
                    first.reached.set_result(None)
            elif not self._is_refused:
                self._send(first.item)

"""Lets the senders of Holon's own protocols take turns on a full link, see `flow_control`."""

import asyncio
from collections import deque
from collections.abc import Callable


class WaitingSenders:
    """Senders that wait until `may_send` is true. They resume one at a time and in order, as each
    may fill the link again.
    """

    __slots__ = ("_may_send", "_resuming", "waiting")

    def __init__(self, may_send: Callable[[], bool]) -> None:
        self._may_send = may_send
        self._resuming = False  # the first sender was woken, and has not sent yet
        self.waiting: deque[asyncio.Future[None]] = deque()

    async def wait(self) -> None:
        """Return when earlier senders have been resumed, and `may_send` is true."""
        others_are_first = self.waiting or self._resuming
        if not others_are_first and self._may_send():
            return
        loop = asyncio.get_running_loop()
        enqueue = self.waiting.append
        while True:
            waiter: asyncio.Future[None] = loop.create_future()
            enqueue(waiter)
            try:
                await waiter
            finally:
                if waiter.done() and not waiter.cancelled():
                    loop.call_soon(self._resume_next)
                elif waiter in self.waiting:
                    self.waiting.remove(waiter)
            if self._may_send():
                return
            # The link has filled up again, and this sender keeps its place at the front.
            enqueue = self.waiting.appendleft

    def _resume_next(self) -> None:
        self._resuming = False
        self.resume()

    def resume(self) -> None:
        """Wake the first sender, if it may send."""
        while self.waiting and not self._resuming and self._may_send():
            waiter = self.waiting.popleft()
            if not waiter.done():
                waiter.set_result(None)
                self._resuming = True

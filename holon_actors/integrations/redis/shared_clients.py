"""Lets the locks of one URL share a client, within each process and event loop.

A program makes a lock for each thing that it protects, and never closes one. A new client would
connect, and in a cluster discover the nodes, which takes far longer than the lock itself.
"""

import asyncio
import os
from contextlib import suppress
from contextvars import Context
from functools import lru_cache

from holon_actors.integrations.redis.connection import connect, disconnect

IDLE_S = 30.0  # A client is closed after this long without a user, or else with its event loop.

_closing: set[asyncio.Task[None]] = set()  # The event loop does not keep its tasks alive.


@lru_cache(maxsize=64)
def check_url(url: str) -> None:
    """Raise what `connect` raises for a URL. This sends nothing."""
    connect(url, "RedisLock")


class SharedClient:
    """A client, and the count of its users."""

    def __init__(self, url: str, by_url: dict[str, SharedClient]) -> None:
        self.client = connect(url, "RedisLock")
        self._url = url
        self._by_url = by_url
        self._users = 0
        self._expiry: asyncio.TimerHandle | None = None

    @classmethod
    def borrow(cls, url: str) -> SharedClient:
        """Return the client for a URL. Call `give_back` afterwards."""
        # The loop holds its clients. A global table would keep alive each loop that a program
        # drops without closing it, together with its connections.
        by_process = vars(asyncio.get_running_loop()).setdefault("holon_redis_clients", {})
        by_url: dict[str, SharedClient] = by_process.setdefault(os.getpid(), {})
        if url not in by_url:
            by_url[url] = cls(url, by_url)
        shared = by_url[url]
        shared._users += 1
        if shared._expiry is not None:
            shared._expiry.cancel()
        return shared

    def give_back(self) -> None:
        """Undo `borrow`."""
        self._users -= 1
        if not self._users:
            loop = asyncio.get_running_loop()
            self._expiry = loop.call_later(IDLE_S, self._expire, context=Context())

    def _expire(self) -> None:
        del self._by_url[self._url]
        task = asyncio.ensure_future(self._close())
        _closing.add(task)
        task.add_done_callback(_closing.discard)

    async def _close(self) -> None:
        with suppress(Exception):  # No lock uses these connections any more.
            await disconnect(self.client)

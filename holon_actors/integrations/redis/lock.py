"""A lock that programs on several hosts share."""

from __future__ import annotations

import asyncio
import logging
import os
import secrets
from types import TracebackType

from holon_actors.errors import HolonError
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.redis.connection import connect, disconnect
from holon_actors.integrations.redis.scripts import LOCK, RENEW, UNLOCK
from holon_actors.runtime.options import check_seconds

__all__ = ["LockLost", "RedisLock"]

LOOK_S = 0.05

_logger = logging.getLogger("holon_actors")


class LockLost(HolonError, RuntimeError):
    """The lock ran out while it was held, as Redis could not be reached in time."""


class RedisLock:
    """Held by one program at a time: `async with RedisLock(url=url, name="report") as token:`.

    The lock is renewed while the block runs, and free `ttl` seconds after its owner has died.
    `token` is larger than that of every owner before. Send it along to what the lock protects, and
    refuse smaller ones there: an owner that was stopped for longer than `ttl` does not know that it
    has lost the lock. If that is noticed, the block is cancelled and raises `LockLost`.
    """

    def __init__(self, *, url: str, name: str, ttl: float = 10.0) -> None:
        check_seconds("ttl", ttl)
        self._client = connect(url, "RedisLock")
        self._keys = [f"{{{name}}}:lock", f"{{{name}}}:fence"]
        self._ttl_ms = max(1, int(1000 * ttl))
        self._owner = f"{os.getpid()}-{secrets.token_hex(8)}"
        self._holding: asyncio.Task[None] | None = None
        self._is_lost = False
        self._turn = asyncio.Lock()  # of tasks that share this object, and so its connection

    async def __aenter__(self) -> int:
        """Wait for the lock."""
        take = self._client.register_script(LOCK)
        lease = self._owner, self._ttl_ms
        await self._turn.acquire()
        try:
            while not (token := await take(self._keys, lease)):  # noqa: ASYNC110  # nobody tells
                await asyncio.sleep(LOOK_S)
        except BaseException:
            await self._end_turn()
            raise
        user = asyncio.current_task()
        assert user is not None
        self._is_lost = False
        self._holding = asyncio.get_running_loop().create_task(self._hold(user))
        return int(token)

    async def _hold(self, user: asyncio.Task[object]) -> None:
        renew = self._client.register_script(RENEW)
        clock = asyncio.get_running_loop().time
        ends = clock() + self._ttl_ms / 1000
        while True:
            await asyncio.sleep(self._ttl_ms / 3000)
            began = clock()
            try:
                async with asyncio.timeout(ends - began):  # the client tries for longer
                    is_held = await renew(self._keys[:1], [self._owner, self._ttl_ms])
                if is_held:
                    ends = began + self._ttl_ms / 1000
                    continue
            except Exception as error:  # noqa: BLE001  # it may be back in time
                _logger.warning("a lock could not be renewed: %r", error)
                if clock() < ends:
                    continue
            self._is_lost = True
            user.cancel()
            return

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._holding is not None
        try:
            await end_tasks(self._holding)
            if self._is_lost:
                task = asyncio.current_task()
                assert task is not None
                task.uncancel()
                raise LockLost(f"{self._keys[0]} ran out") from error
            await self._client.register_script(UNLOCK)(self._keys[:1], [self._owner])
        finally:
            await self._end_turn()

    async def _end_turn(self) -> None:
        try:
            await disconnect(self._client)
        finally:
            self._turn.release()

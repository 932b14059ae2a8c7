"""What replicas share: results of pure flows, rate limits, and idempotency keys."""

from __future__ import annotations

import asyncio
import hashlib
import logging
import os
import secrets
from collections.abc import Awaitable, Callable
from typing import Any

from holon_transports.codec import dumps, loads

from holon_actors.integrations.closing import ClosedByBlock
from holon_actors.integrations.redis.connection import connect, disconnect
from holon_actors.integrations.redis.freeing import free
from holon_actors.integrations.redis.scripts import (
    BEGIN_KEY,
    FINISH_KEY,
    FORGET_KEY,
    RENEW,
    RENEW_KEY,
    TAKE,
)
from holon_actors.serving import Record

__all__ = ["RedisStore"]

HOLD_S = 10.0  # of a result that somebody computes; it is renewed while that goes on
LOOK_S = 0.05  # between two looks at a result that somebody else computes
LOST_S = 24 * 3600.0  # how long the outcome of a lost call is remembered as unknown

_logger = logging.getLogger("holon_actors")


class RedisStore(ClosedByBlock):
    """Stores in Redis the state that the replicas of a program share.

    - `flow.memoize(ttl=60, store=store)`: results, computed once for all replicas
    - `flow.rate_limit("10/s", store=store)`: one rate limit for all replicas
    - `idempotency_store=store`: the idempotency keys of servers

    All keys start with `prefix`. Use the store in `async with`, or call `close` when you are done.
    """

    def __init__(self, url: str, *, prefix: str = "holon") -> None:
        client = connect(url, "RedisStore")
        self._client = client
        self._prefix = prefix
        self._id = secrets.token_hex(8)
        self._renew = client.register_script(RENEW)
        self._take = client.register_script(TAKE)
        self._begin = client.register_script(BEGIN_KEY)
        self._renew_key = client.register_script(RENEW_KEY)
        self._finish = client.register_script(FINISH_KEY)
        self._forget = client.register_script(FORGET_KEY)

    async def close(self) -> None:
        """Close the connections."""
        await disconnect(self._client)

    # --- results ---

    async def cached(
        self, name: str, value: Any, ttl: float | None, compute: Callable[[], Awaitable[Any]]
    ) -> Any:
        """Return the result of a flow for an input. Only one of several concurrent callers computes
        it.
        """
        digest = hashlib.blake2b(dumps(_in_order(value)), digest_size=16).hexdigest()
        key = f"{self._prefix}:result:{{{name}:{digest}}}"
        lock, owner = f"{key}:lock", secrets.token_hex(8)
        while (known := await self._client.get(key)) is None:
            if not await self._locked(lock, owner):
                await asyncio.sleep(LOOK_S)
                continue
            try:
                known = await self._client.get(key)  # somebody may have been quicker
                if known is not None:
                    break
                result = await self._held(lock, owner, compute())
                expires_ms = None if ttl is None else max(1, int(1000 * ttl))
                await self._client.set(key, dumps(result), px=expires_ms)
                return result
            finally:
                await free(self._client, lock, owner)
        return loads(bytes(known))  # type: ignore[arg-type]  # no text was asked for

    async def _locked(self, lock: str, owner: str) -> bool:
        """Take the lock of a result, unless somebody has it."""
        try:
            return bool(await self._client.set(lock, owner, nx=True, px=int(1000 * HOLD_S)))
        except asyncio.CancelledError:  # the server may have given it
            await free(self._client, lock, owner)
            raise

    async def _held(self, lock: str, owner: str, work: Awaitable[Any]) -> Any:
        """Await a result, and hold the lock meanwhile."""
        task = asyncio.ensure_future(work)
        try:
            while not (await asyncio.wait([task], timeout=HOLD_S / 3))[0]:
                try:
                    await self._renew([lock], [owner, int(1000 * HOLD_S)])
                except Exception as error:  # noqa: BLE001  # another replica computes it too, at worst
                    _logger.warning("%s could not be renewed: %r", lock, error)
            return task.result()
        finally:
            task.cancel()

    # --- rate limits ---

    async def take_turn(self, name: str, distance: float, burst: float) -> float:
        """Acquire a permit of a rate limit, or return the seconds until one is available."""
        key = f"{self._prefix}:rate:{name}"
        wait_ms = await self._take([key], [1000 * distance, 1000 * burst])
        return float(wait_ms) / 1000

    # --- idempotency keys, see `IdempotencyStore` ---

    def _key(self, key: str) -> str:
        return f"{self._prefix}:call:{key}"

    def _owner(self) -> str:
        return f"{os.getpid()}-{self._id}"  # a process that was forked is another server

    async def begin(self, key: str, fingerprint: str, hold: float, *, again: bool) -> Record | None:
        """Claim a key, or return its record."""
        arguments: list[Any] = [fingerprint, 1000 * hold, int(again), int(1000 * LOST_S)]
        found = await self._begin([self._key(key)], [*arguments, self._owner()])
        if found is None:
            return None
        state, kept, answer = found
        return Record(kept.decode(), state.decode(), bytes(answer))

    async def renew(self, key: str, hold: float) -> None:
        """Extend the hold on a key, unless another server has taken it over."""
        await self._renew_key([self._key(key)], [self._owner(), 1000 * hold])

    async def finish(self, key: str, answer: bytes, keep: float) -> None:
        """Store a response, unless another server has taken the key over."""
        await self._finish([self._key(key)], [self._owner(), answer, int(1000 * keep)])

    async def forget(self, key: str) -> None:
        """Release a key, unless another server has taken it over."""
        await self._forget([self._key(key)], [self._owner()])


def _in_order(value: Any) -> Any:
    """Return a value whose dicts are sorted, as equal ones have to give equal keys."""
    if type(value) is dict:
        return {key: _in_order(value[key]) for key in sorted(value, key=repr)}
    if type(value) in (list, tuple):
        return type(value)(map(_in_order, value))
    return value

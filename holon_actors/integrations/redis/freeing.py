"""Frees the key of a lock, which otherwise keeps others waiting until it expires."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from holon_actors.integrations.redis.scripts import UNLOCK

if TYPE_CHECKING:
    from redis.asyncio import Redis

__all__ = ["free"]

FREE_S = 2.0  # longer: a caller that was cancelled waits longer for a server that hangs

_logger = logging.getLogger("holon_actors")


async def free(client: Redis, key: str, owner: str) -> bool:
    """Free a key if `owner` has it. A failure would hide what became of the work under the lock, so
    it is only logged. Returns False if Redis says that `owner` did not have it.
    """
    try:
        async with asyncio.timeout(FREE_S):
            return bool(await client.register_script(UNLOCK)([key], [owner]))
    except Exception as error:  # noqa: BLE001  # the key expires
        _logger.warning("%s could not be released, and is left to expire: %s", key, error)
        return True

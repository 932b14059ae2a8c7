"""Warns if Redis may evict keys that are not a cache: idempotency keys, locks and rate limits.

A full Redis deletes keys silently unless its `maxmemory-policy` is `noeviction`. So `RedisStore`
and `RedisLock` run an `EvictionCheck` about once a minute, which reads the policy and the count of
evicted keys from `INFO`.
"""

from __future__ import annotations

import logging
import time
from functools import lru_cache
from typing import TYPE_CHECKING

from holon_actors.integrations.redis.scripts import SERVER_INFO
from holon_actors.telemetry.store_losses import count_loss

if TYPE_CHECKING:
    from redis.asyncio import Redis


CHECK_S = 60.0  # The check is repeated, because the policy or the server can change.

# What an eviction puts at risk, in the words of the warning.
KEYS = "idempotency keys, so a repeated call may run again"
LOCKS = "locks, so a lock may have two owners"
LIMITS = "rate limits, so a limit may allow an extra burst"

_logger = logging.getLogger("holon_actors")


class EvictionCheck:
    """Reads the eviction policy now and then, and logs what is new."""

    def __init__(self, risk: str) -> None:
        self._risk = risk  # `KEYS`, `LOCKS` or `LIMITS`
        self._due_at = 0.0
        self._policy = ""  # the policy at the last check, or "?" if Redis has not reported it
        # the last count of evicted keys, by the server's `run_id`
        self._evicted: dict[str, int] = {}

    @property
    def is_due(self) -> bool:
        """True if `run` should be called."""
        return time.monotonic() >= self._due_at

    async def run(self, client: Redis, key: str) -> None:
        """Check the server that has a key. Raises the errors of an outage."""
        self._due_at = time.monotonic() + CHECK_S
        try:
            text = await client.register_script(SERVER_INFO)([key], [])
        except BaseException:
            self._due_at = 0.0
            raise
        lines = text.decode(errors="replace").splitlines() if isinstance(text, bytes) else []
        self._note(dict(line.split(":", 1) for line in lines if ":" in line))

    def _note(self, info: dict[str, str]) -> None:
        """Warn of a new policy that evicts, and of newly evicted keys. `info` has INFO's fields."""
        # Only a reported 0 means no limit, because hosted servers may hide their limit.
        has_no_limit = info.get("maxmemory") == "0"
        policy = "noeviction" if has_no_limit else info.get("maxmemory_policy", "?")
        is_new = policy != self._policy
        self._policy = policy
        server = info.get("run_id", "")
        evicted = int(info.get("evicted_keys", 0))
        newly_evicted = evicted - self._evicted.get(server, evicted)
        self._evicted[server] = evicted
        if is_new and policy == "?":
            _logger.info("Redis does not respond to INFO: make sure that it does not evict keys")
        elif is_new and policy != "noeviction":
            _logger.warning(
                "Redis has maxmemory-policy %s: when it is full, it evicts %s. Use a server with "
                "the policy noeviction",
                policy,
                self._risk,
            )
        if newly_evicted > 0:
            count_loss("evicted", newly_evicted)
            _logger.warning(
                "Redis has evicted %d keys. They may include %s", newly_evicted, self._risk
            )


@lru_cache(maxsize=256)
def eviction_check(url: str, risk: str) -> EvictionCheck:
    """Return the check that all clients of a URL share: programs make a lock object per use."""
    del url  # It is only a key of the cache.
    return EvictionCheck(risk)

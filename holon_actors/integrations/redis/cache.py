"""`RedisCache`, a shorthand for `memoize` with a `RedisStore`, so that replicas share results."""

from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, flow
from holon_actors.flows.durations import Duration
from holon_actors.integrations.closing import ClosedByBlock
from holon_actors.integrations.redis.store import RedisStore


class RedisCache(ClosedByBlock):
    """Caches the results of pure flows for `ttl` seconds: `cached =
    RedisCache(url=url).wrap(f)`.
    """

    def __init__(self, *, url: str, ttl: Duration | None = None) -> None:
        self.store = RedisStore(url)
        self._ttl = ttl

    def wrap(self, function: Any) -> Flow[Any, Any]:
        """Return a flow that runs `function` once per input, across all replicas. Raises
        `ConfigError` if the flow is not pure.
        """
        pure_flow = function if isinstance(function, Flow) else flow(function, pure=True)
        if not pure_flow.meta.pure:
            raise ConfigError(f"RedisCache.wrap({pure_flow.meta.name}): requires @flow(pure=True)")
        wrapped: Flow[Any, Any] = pure_flow.memoize(ttl=self._ttl, store=self.store)
        return wrapped

    async def close(self) -> None:
        """Close the connections."""
        await self.store.close()

"""Lets the default timeout of an ask to a key outlast a new cluster, a takeover and a move.

Those take longer than that timeout. So it starts anew when all shards of the name have a route
again. This holds for all keys of the name, because the handler of a key that has a route may wait
for one that has none. A timeout that the program has given is exact.
"""

from collections.abc import Callable

from holon_actors.actors.kernel.asks.deadlines import DEFAULT_ASK_S, ExtensibleLimit

_EXTRA_BEATS_MAX = 15  # A takeover and the start of a cluster take fewer heartbeats.
# A shorter wait for a route extends no timeout. Otherwise each batch of a long move would.
_BRIEF_S = 0.4


class DefaultTimeout:
    """The default timeout for the keys of one name."""

    def __init__(self, heartbeat_s: float) -> None:
        self.limit = ExtensibleLimit(DEFAULT_ASK_S, _EXTRA_BEATS_MAX * heartbeat_s)
        self._waiting_shards = 0  # The mask of those that have had no route since `_waiting_since`.
        self._waiting_since = 0.0

    def follow(self, unrouted_shards: int, is_temporary: Callable[[], bool], now: float) -> None:
        """Extend the timeouts while a shard waits for its route, if that wait ends by itself."""
        self._waiting_shards &= unrouted_shards
        if not self._waiting_shards:
            self._waiting_shards = unrouted_shards
            self._waiting_since = now
        has_waited = now > self._waiting_since + _BRIEF_S
        self.limit.follow(now, is_in_outage=has_waited and is_temporary())

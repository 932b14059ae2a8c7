"""Keeps the unhandled tells of a host that is cut off from its store and from another host.

Such a host kills its actors, and gives its shards up. It usually gets them back with the store, so
one crash during an outage must not cost all hosts their messages. A tell is never passed on to
another host, where later messages of its sender may have overtaken it.
"""

from holon_actors.actors.keyed.core.shards import find_shard
from holon_actors.actors.keyed.host import Host
from holon_actors.actors.keyed.waiting import Pending


class KeptTells:
    """The tells that wait for the return of their shards to one host."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._by_shard: dict[int, list[Pending]] = {}

    def collect(self) -> None:
        """Take the tells from the host, which is about to kill its actors."""
        for pending in self._host.take_unhandled_tells():
            self._by_shard.setdefault(find_shard(pending.key), []).append(pending)

    def release(self) -> None:
        """Return the tells whose shard is back, or may go elsewhere. The host rejects the latter.

        Call this in each step, before a route opens or a status is sent.
        """
        if not self._by_shard:
            return
        ownership = self._host.ownership
        decided = ownership.accepting
        for peer in ownership.hosts.values():
            decided |= peer.position.claims
        for shard in list(self._by_shard):
            if decided >> shard & 1 or not ownership.is_bidding:
                for pending in self._by_shard.pop(shard):
                    self._host.take_pending(pending)

"""Counters as stored actors, which keep their totals through moves and crashes of their hosts.

holon node examples/counters.py --setup examples/counters.py:setup
"""

from dataclasses import dataclass

from holon_actors import ActorSystem, StoredActor, handler


@dataclass
class Count:
    total: int = 0


class Counter(StoredActor[Count]):
    @handler
    def add(self, amount: int) -> int:
        self.state.total += amount
        return self.state.total

    @handler
    def locate(self) -> str:
        return self.system.name


def setup(system: ActorSystem) -> None:
    # Hosts on several machines need "postgresql://..." instead.
    system.cluster.host(Counter, store="counts.db")

"""The stored actor that the hosts run. Replace it with your own."""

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


def setup(system: ActorSystem) -> None:
    system.cluster.host(Counter)  # It uses the node's --store.

"""A host of a stored actor, which has the metrics of keyed and stored actors."""

from dataclasses import dataclass

from holon_actors import ActorSystem, StoredActor


@dataclass
class Count:
    total: int = 0


class Tally(StoredActor[Count]):
    pass


def setup(system: ActorSystem) -> None:
    system.cluster.host(Tally, store=":memory:")

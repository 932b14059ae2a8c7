"""A stored actor and an entity that add numbers up, and a flow of a consumer that calls them."""

from dataclasses import dataclass

from holon_actors import Entity, StoredActor, flow


@dataclass
class Total:
    amount: int = 0


def _add(self, amount: int, sender) -> int:
    self.state.amount += amount
    return self.state.amount


class StoredTally(StoredActor[Total]):
    receive = _add


class EntityTally(Entity[Total]):
    receive = _add


TALLIES = [StoredTally, EntityTally]


def make_counter(kind):
    """Return a flow that adds its input twice, by a send and by an ask."""

    @flow
    async def count(amount: int) -> None:
        own = kind.ref(str(amount))
        await own.send(amount, id="own")
        await kind.ref("all").send(amount, id=f"sent {amount}")
        await kind.ref("all").ask(await own.ask(0, 30), 30, id=f"asked {amount}")

    return count

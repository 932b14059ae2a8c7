"""Fields with the hint `Iterable[...]` in entities, worker processes and plain results."""

import asyncio
from collections.abc import Iterable

import pytest
from pydantic import BaseModel

from holon_actors import Engine, flow
from holon_actors.durable import Entity
from holon_actors.mesh.plain_results import without_classes
from tests.durable.kit import simulated


class Numbers(BaseModel):
    items: Iterable[int] = ()


class Collector(Entity[Numbers]):
    def receive(self, message: Numbers | None, sender) -> Numbers:
        if message is not None:
            self.state = Numbers(items=[*self.state.items, *message.items])
            return Numbers()
        return Numbers(items=list(self.state.items))


@simulated
async def test_an_entity_keeps_the_items_of_its_messages_and_its_state(world):
    node = await world.start(entities=[Collector])
    collector = world.client.ref(Collector, "one")
    await collector.ask(Numbers(items=[1]))
    await collector.send(Numbers(items=[2, 3]))
    await asyncio.sleep(5)
    for _ in range(2):
        assert list((await collector.ask(None)).items) == [1, 2, 3]
    await world.replace(node, entities=[Collector])
    assert list((await collector.ask(None, timeout=60)).items) == [1, 2, 3]


def test_a_result_without_classes_has_a_list_and_leaves_one():
    numbers = Numbers(items=[1, 2])
    assert without_classes(numbers) == without_classes(numbers) == {"items": [1, 2]}


@flow(isolation="process")
def joined(numbers: Numbers, more: Iterable[int]) -> Numbers:
    return Numbers(items=[*numbers.items, *more])


@pytest.mark.system
def test_a_worker_process_receives_and_returns_all_items():
    async def run():
        async with Engine() as engine:
            return await engine.execute(joined, [Numbers(items=[1]), [2]])

    assert asyncio.run(run()).items == [1, 2]

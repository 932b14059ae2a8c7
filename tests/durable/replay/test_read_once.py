"""In a job too, each attempt and branch gets all of an input that can be read only once."""

from collections.abc import Iterable

import pytest
from pydantic import BaseModel

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from tests.durable.kit import simulated

ITEMS = [0, 1, 2, 3]


def first_of(results):
    assert results[0] == results[1]
    return results[0]


COMPOSITIONS = {
    "retry": lambda good, bad: bad.retry(delay=0),
    "fallback": lambda good, bad: bad.fallback(good),
    "race": lambda good, bad: flows.race([bad, good]),
    "parallel": lambda good, bad: flows.parallel([good, good]) | first_of,
    "filter": lambda good, bad: flows.filter(good) | flows.map(good),
}


@pytest.mark.parametrize("name", COMPOSITIONS)
@pytest.mark.parametrize("is_async", [False, True])
@simulated
async def test_each_reader_in_a_job_gets_all_items_of_a_generator(world, name, is_async):
    failures = [ConnectionError()]

    def send(item):
        return item

    async def send_async(item):
        return item

    def fail_once(item):
        if item == 2 and failures:
            raise failures.pop()
        return item

    good = flows.map(send_async if is_async else send)
    made = COMPOSITIONS[name](good, flows.map(fail_once))

    @flow(durable=True)
    async def job() -> list:
        items = (item for item in ITEMS)
        found = await flow(made | passed_on)([items] if name == "filter" else items)
        return found[0] if name == "filter" else found

    async with DurableEngine(world.sim.store(), flows=[job]) as engine:
        assert await engine.execute(job) == ITEMS


async def passed_on(value):
    return value


class Order(BaseModel):
    items: Iterable[int]


@simulated
async def test_a_step_with_retries_gets_an_iterable_of_pydantic_as_a_list(world):
    @flow(retries=1)
    async def total(order: Order) -> int:
        return sum(order.items)

    @flow(durable=True)
    async def job() -> list:
        return [await total(Order(items=ITEMS)), *await both(Order(items=ITEMS))]

    both = flows.parallel([total, flows.tap(total) | total])
    async with DurableEngine(world.sim.store(), flows=[job]) as engine:
        assert await engine.execute(job) == [6, 6, 6]


@simulated
async def test_each_of_many_jobs_gets_the_item_as_its_generator_has_yielded_it(world):
    def rows():
        row = {}
        for number in ITEMS:
            row["number"] = number
            yield row

    @flow(durable=True)
    async def number_of(row: dict) -> int:
        return row["number"]

    async with DurableEngine(world.sim.store(), flows=[number_of]) as engine:
        jobs = await engine.submit_many(number_of, rows())
        assert [await job for job in jobs] == ITEMS

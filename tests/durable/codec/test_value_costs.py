"""How often a job, a step and a turn encode, decode and digest a value, and what that costs."""

from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field
from statistics import median_low
from typing import Any

import pytest
from pydantic import BaseModel, model_validator

from holon_actors import flow
from holon_actors.durable import DurableEngine, Entity
from holon_actors.persistence.codec import input_digest, value_digest, values
from holon_actors.persistence.codec.inputs import encode_input
from tests.durable.kit import CountingStore, simulated
from tests.support.profiling import profiling

WALKS = {
    values._dump.__code__: "dump",
    values.decode.__code__: "load",
    input_digest.__code__: "digest",
    value_digest.__code__: "digest",
}


@dataclass
class Line:
    sku: str
    quantity: int
    weight: float


@dataclass
class Order:
    customer: str = ""
    lines: list[Line] = field(default_factory=list)


class LineModel(BaseModel):
    sku: str
    quantity: int
    weight: float


class OrderModel(BaseModel):
    customer: str = ""
    lines: list[LineModel] = []


ROWS = [{"sku": f"sku-{number}", "quantity": 1_000, "weight": 0.5} for number in range(20)]
ORDER = Order("Ada", [Line(**row) for row in ROWS])
MODEL = OrderModel(customer="Ada", lines=ROWS)


@flow
async def echo_order(order: Order) -> Order:
    return order


@flow
async def echo_model(order: OrderModel) -> OrderModel:
    return order


@flow
async def echo_rows(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return rows


@contextmanager
def counted():
    """Count the calls of Python and C functions in this thread, and the walks of values."""
    counts = Counter()

    def count(frame, event, _):
        if event in ("call", "c_call"):
            counts["calls"] += 1
        if event == "call" and frame.f_code in WALKS:
            counts[WALKS[frame.f_code]] += 1

    with profiling(count):
        yield counts


async def usual_counts(call):
    """Return the median counts, as the first calls fill caches and some share a poll's work."""
    samples = []
    for _ in range(15):
        with counted() as counts:
            await call()
        samples.append(counts)
    return {name: median_low(sample[name] for sample in samples) for name in samples[-1]}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("echo", "value", "digests"),
    [(echo_order, ORDER, 1), (echo_model, MODEL, 1), (echo_rows, ROWS, 2)],
)
async def test_a_job_stores_and_loads_its_input_and_its_result_once(echo, value, digests):
    async with DurableEngine(":memory:", [echo]) as engine:
        counts = await usual_counts(lambda: engine.execute(echo, value))
    assert counts.pop("calls") < 5_500
    assert counts == {"dump": 2, "load": 2, "digest": digests}


@pytest.mark.slow
async def test_a_step_digests_its_input_and_stores_and_loads_its_result_once():
    @flow(durable=True)
    async def repeat(times: int) -> None:
        for _ in range(times):
            await echo_order(ORDER)

    async with DurableEngine(":memory:", [repeat]) as engine:
        one = await usual_counts(lambda: engine.execute(repeat, 1))
        two = await usual_counts(lambda: engine.execute(repeat, 2))
    assert [two[walk] - one[walk] for walk in ("dump", "load", "digest")] == [1, 1, 1]


@pytest.mark.slow
@pytest.mark.parametrize("order", [ORDER, MODEL])
async def test_a_turn_stores_its_state_once_and_does_not_load_it(order):
    class Cart(Entity[type(order)]):
        def receive(self, message, sender):
            self.state.lines = order.lines
            self.state.customer += "a"

    async with DurableEngine(":memory:", entities=[Cart]) as engine:
        counts = await usual_counts(lambda: engine.ref(Cart, "ada").ask(None))
    assert counts.pop("calls") < 1_500
    assert counts == {"dump": 3, "load": 2}  # the message and the reply are stored and loaded


@pytest.mark.parametrize(("echo", "given"), [(echo_order, ORDER), (echo_rows, ROWS)])
def test_a_valid_input_is_stored_with_one_digest(echo, given):
    assert len(encode_input(echo, given).digests) == 1


async def weigh(weights: dict[str, list[float]]) -> None:
    pass


async def pack(size: int = 1) -> None:
    pass


@pytest.mark.parametrize(("function", "given"), [(weigh, {"a": [1]}), (pack, 1), (pack, "2")])
def test_an_input_that_validation_or_binding_changes_keeps_its_own_digest(function, given):
    _, as_given = encode_input(flow(function), given).digests
    assert as_given == value_digest(given)


async def test_the_inputs_of_an_iterator_cost_no_more_than_those_of_a_list():
    client = DurableEngine(CountingStore())
    await client.submit_many(echo_model, [MODEL])
    with counted() as of_list:
        await client.submit_many(echo_model, [MODEL] * 20)
    with counted() as of_iterator:
        await client.submit_many(echo_model, iter([MODEL] * 20))
    assert of_iterator["calls"] < 1.2 * of_list["calls"]


class ImportedOrder(BaseModel):
    customer: str
    tags: list[str]

    @model_validator(mode="before")
    @classmethod
    def from_export(cls, row):
        row["customer"] = row.pop("Name")
        row["tags"].append("imported")
        return row


@simulated
async def test_a_validator_changes_only_a_copy_of_the_item_of_an_iterator(world):
    @flow
    async def tags_of(order: ImportedOrder) -> list[str]:
        return order.tags

    await world.start(tags_of)
    tags = ["new"]
    rows = ({"Name": name, "tags": tags} for name in ("Ada", "Bo"))
    jobs = await world.client.submit_many(tags_of, rows, id=lambda row: row["Name"])
    expected = ["new", "imported"]
    assert {job.id: await job for job in jobs} == {"Ada": expected, "Bo": expected}

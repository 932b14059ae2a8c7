"""A coordinator's `submit` raises `KeyReused` only if the flow or the input is known to differ."""

from __future__ import annotations

import asyncio
import datetime as dt
from dataclasses import dataclass
from decimal import Decimal
from typing import Any
from uuid import uuid4

import numpy as np
import pytest
from pydantic import BaseModel, Field

from holon_actors import flow
from holon_actors.distributed import Coordinator, CoordinatorClient, KeyReused
from holon_actors.distributed.client.input_check import InputCheck
from holon_actors.distributed.client.input_digests import digests_of, inputs_differ
from holon_actors.testing import Simulation
from tests.distributed.coordinator.test_replicated_store import MEMBERS, NAMES, Coordinators, slow
from tests.distributed.kit import run_cluster


@dataclass
class Point:
    x: int
    y: int = 0


class Order(BaseModel):
    count: int
    token: str = Field(default_factory=lambda: uuid4().hex)


@flow
async def anything(value: Any) -> None: ...


@flow
async def draw(point: Point, tags: set[str], scale: float = 1.0) -> None: ...


@flow
async def place(order: Order) -> None: ...


@flow
async def double(x: int) -> int:
    return 2 * x


@flow
async def total(numbers: list[int]) -> int:
    return sum(numbers)


def differ(target: Any, first: Any, second: Any) -> bool:
    check = None if target is None else InputCheck(target)
    return inputs_differ(*(digests_of(data, check, each=False) for data in (first, second)))


NOON = dt.datetime(2020, 1, 1, 12, tzinfo=dt.UTC)
CYCLE: list[Any] = []
CYCLE.append(CYCLE)


@pytest.mark.parametrize("target", [None, anything])
@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}),
        ([0, 1], (False, 1.0)),
        ([0, 1], range(2)),
        ([0, 1], np.arange(2)),
        ({8, 0}, frozenset([0, 8])),
        (Decimal("1.50"), 1.5),
        (0.0, -0.0),
        (float("nan"), float("nan")),
        (b"x", bytearray(b"x")),
        (NOON, NOON.astimezone(dt.timezone(dt.timedelta(hours=2)))),
        (Point(1), {"y": 0, "x": 1}),
    ],
)
def test_equal_values_in_another_spelling_do_not_differ(
    target: Any, first: Any, second: Any
) -> None:
    assert not differ(target, first, second)


@pytest.mark.parametrize("target", [None, anything])
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (2**70, 2**70 + 1),
        (0.1, 0.2),
        (["a,b"], ["a", "b"]),
        ([1, 2], [2, 1]),
        ([1, 2], [1, 2, 3]),
        ({"a": {"b": 1}}, {"a": {"b": 2}}),
        (np.zeros(3), np.ones(3)),
        (NOON, NOON.replace(hour=13)),
        (Point(1), Point(2)),
    ],
)
def test_different_values_differ(target: Any, first: Any, second: Any) -> None:
    assert differ(target, first, second)


def test_with_the_flow_the_validated_arguments_are_compared() -> None:
    first = [Point(1), {"a", "b"}]
    assert not differ(draw, first, {"tags": ["b", "a"], "point": {"x": "1"}, "scale": 1})
    assert differ(draw, first, {"tags": ["b", "a"], "point": {"x": "1"}, "scale": 2})


@pytest.mark.parametrize("second", [[1, 2], {"a": 1}, {"a": "1", "b": 2}])
def test_by_name_an_input_of_another_structure_may_be_the_same_arguments(second: Any) -> None:
    assert not differ(None, {"a": 1, "b": 2}, second)


def test_a_random_default_does_not_make_inputs_differ() -> None:
    assert not differ(place, {"count": 1}, {"count": 1})
    assert not differ(place, {"count": 1}, {"count": "1"})
    assert differ(place, {"count": 1}, {"count": 2})


@pytest.mark.parametrize("data", [[object()], range(10**12), np.zeros(200_000), CYCLE])
def test_an_input_that_is_too_large_or_of_an_unknown_class_has_no_digests(data: Any) -> None:
    assert digests_of(data, None, each=False) is None


def test_the_digests_stay_as_coordinators_have_stored_them() -> None:
    data = {"point": Point(1), "tags": {"ä", "b"}, "scale": 0.5}
    assert digests_of(data, InputCheck(draw), each=False) == {
        "given": "0f7c44d397bbaa6150c315f9805e11aa",
        "structure": "ebbdfe6c3a17cd664c7c91d17b5115d7",
        "validated": "94ec171e325c9e2286b96ce05fdd154f",
    }


def test_items_and_partitions_are_compared_and_an_iterator_is_not() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        for items in ([1, 2], range(1, 3), ["1", "2"], iter([1, 2])):
            assert await (await coordinator.submit(double, items, id="each", each=True)) == [2, 4]
        with pytest.raises(KeyReused):
            await coordinator.submit(double, [1, 3], id="each", each=True)

        for items in (iter([1, 2]), [1, 2]):
            assert await (await coordinator.submit(double, items, id="read", each=True)) == [2, 4]

        for data in ([1, 2], (1, 2), {"numbers": [1, 2]}):
            job = await coordinator.submit(total, data, id="cut", partition="numbers", reduce=sum)
            assert await job == 3
        with pytest.raises(KeyReused):
            await coordinator.submit(total, [1, 3], id="cut", partition="numbers", reduce=str)
        assert await coordinator.job("cut") == 3

    run_cluster(scenario, [double, total])


def test_compositions_differ_by_their_flows() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        for _ in range(2):
            assert await (await coordinator.submit(total | double, [1, 2], id="both")) == 6
        for other in (total, total.retry(2)):
            with pytest.raises(KeyReused):
                await coordinator.submit(other, [1, 2], id="both")
        assert await (await coordinator.submit("any_name", [1, 2], id="both")) == 6

    run_cluster(scenario, [double, total])


@pytest.mark.slow
def test_the_input_of_a_job_that_finished_long_ago_is_still_compared() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        for number in range(260):  # the coordinator encodes all but the last 250
            await (await coordinator.submit(double, number, id=str(number)))
        with pytest.raises(KeyReused):
            await coordinator.submit(double, 1, id="0")

    run_cluster(scenario, [double])


def test_another_client_detects_a_reused_id_after_all_coordinators_have_restarted() -> None:
    async def scenario(sim: Simulation) -> None:
        Coordinators(sim)
        async with CoordinatorClient(MEMBERS, system=sim.node("first")) as client:
            await client.submit(slow, 4, id="taken")
        for name in NAMES:
            sim.crash(name)
        for name in NAMES:
            sim.restart(name)
        async with CoordinatorClient(MEMBERS, system=sim.node("second")) as client:
            wrong, right = await asyncio.gather(
                client.submit(slow, 5, id="taken"),
                client.submit(slow, 4, id="taken"),
                return_exceptions=True,
            )
            assert isinstance(wrong, KeyReused)
            assert not isinstance(right, BaseException)
            assert await right == 8

    Simulation(1).run(scenario)

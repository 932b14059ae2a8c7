"""How many elements each call of a flow gets, on virtual time."""

from __future__ import annotations

import asyncio
import operator
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.distributed import Coordinator, JobError
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster


def sizes_of_calls(
    count: int, duration_s: Callable[[list[int]], float], **options: Any
) -> list[int]:
    sizes = []

    @flow
    async def score(rows: list[int]) -> list[int]:
        sizes.append(len(rows))
        await asyncio.sleep(duration_s(rows))
        return rows

    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        rows = list(range(count))
        assert await coordinator.execute(score, rows, partition="rows", **options) == rows

    run_cluster(scenario, [score], slots=1)
    return sizes


@pytest.mark.slow
@pytest.mark.parametrize(("fixed_s", "row_s"), [(0.3, 0), (0.24, 0.001), (2, 0.01)])
def test_slices_do_not_shrink_for_a_cost_that_every_call_has(fixed_s: float, row_s: float) -> None:
    assert len(sizes_of_calls(5_000, lambda rows: fixed_s + row_s * len(rows))) < 70


@pytest.mark.slow
def test_a_slow_first_call_does_not_hide_the_fixed_cost() -> None:
    loading_s = iter([20, 20])
    assert len(sizes_of_calls(1_000, lambda _: 0.3 + next(loading_s, 0))) < 70


@pytest.mark.slow
def test_slices_shrink_if_that_makes_calls_shorter() -> None:
    sizes = sizes_of_calls(100, lambda rows: 0.3 * len(rows))
    assert set(sizes[10:]) == {1}


@pytest.mark.parametrize(("size", "expected"), [(300, [100, 300, 300, 300]), (5_000, [1_000])])
def test_a_caller_can_fix_the_size(size: int, expected: list[int]) -> None:
    assert sorted(sizes_of_calls(1_000, lambda _: 0.5, slice_size=size)) == expected


@pytest.mark.parametrize("size", [0, -1, 1.5, True, "10"])
def test_a_size_must_be_a_positive_integer(size: Any) -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(ConfigError, match="slice_size"):
            await coordinator.execute(length, [1], partition="rows", slice_size=size)
        with pytest.raises(ConfigError, match="needs partition="):
            await coordinator.submit(length, [1], slice_size=1)

    run_cluster(scenario, [length])


@flow
async def length(rows: list[int]) -> int:
    await asyncio.sleep(1)
    return len(rows)


def test_a_fixed_size_outlasts_the_death_of_a_worker() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        job = await coordinator.submit(
            length, [0] * 250, partition="rows", slice_size=40, reduce=list
        )
        await asyncio.sleep(0.5)
        sim.crash("w1")
        assert await job == [40] * 6 + [10]

    run_cluster(scenario, [length])


def test_a_map_fills_the_calls_of_a_batched_flow() -> None:
    sizes = []

    async def score(rows: list[int]) -> list[int]:
        sizes.append(len(rows))
        await asyncio.sleep(0.3)
        return rows

    batched = flow(flows.batch(score, size=32, delay=0.01), name="batched")

    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        assert [row async for row in coordinator.map(batched, range(600))] == list(range(600))

    run_cluster(scenario, [batched], slots=1)
    assert max(sizes) == 32
    assert len(sizes) < 60


def test_the_advised_reduce_function_can_combine_counters() -> None:
    @flow
    def letters(text: str) -> Counter[str]:
        return Counter(text)

    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        with pytest.raises(JobError, match=r"reduce=operator\.add"):
            await coordinator.execute(letters, "abba", partition="text")
        counts = await coordinator.execute(letters, "abba", partition="text", reduce=operator.add)
        assert counts == {"a": 2, "b": 2}

    run_cluster(scenario, [letters])

"""What `map` promises: order, bounded look-ahead, and an end with its client."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from itertools import count, islice
from typing import Any

import pytest

from holon_actors import flow
from holon_actors.distributed import Coordinator
from holon_actors.distributed.client.client import CoordinatorClient
from holon_actors.serving import FlowServer
from holon_actors.testing import Simulation
from tests.distributed.kit import run_cluster
from tests.support.soak import SOAK


@flow
async def double(x: int) -> int:
    await asyncio.sleep(0.01)
    return 2 * x


@flow
async def doze(seconds: float) -> float:
    await asyncio.sleep(seconds)
    return seconds


@flow
async def echo(value: Any) -> Any:
    return value


@flow
async def grow(size: int) -> bytes:
    return bytes(size)


@flow
async def measure(value: Any) -> int:
    return len(value)


FLOWS = [double, doze, echo, grow, measure]


def test_results_come_in_the_order_of_the_items_or_as_they_are_done() -> None:
    times = [3.0, 1.0, 2.0]

    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        assert [s async for s in coordinator.map(doze, times)] == times
        unordered = coordinator.map(doze, times, ordered=False)
        assert [s async for s in unordered] == sorted(times)

    run_cluster(scenario, FLOWS)


@pytest.mark.slow
def test_an_endless_input_is_read_a_bounded_way_ahead() -> None:
    read = []

    def items() -> Iterator[int]:
        for number in count():
            read.append(number)
            yield number

    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        async with aclosing(coordinator.map(double, items())) as results:
            async for result in results:
                if result == 1_000:
                    break
            await asyncio.sleep(60.0 if SOAK else 10.0)
            assert len(read) < 1_000

    run_cluster(scenario, FLOWS)


def test_a_source_may_wait_for_results_of_earlier_items() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        results: asyncio.Queue[int] = asyncio.Queue()

        async def items() -> AsyncIterator[int]:
            value = 1
            while value < 1_000:
                yield value
                value = await results.get()

        async with asyncio.timeout(60.0), aclosing(coordinator.map(double, items())) as doubled:
            async for result in doubled:
                results.put_nowait(result)
        assert result == 1_024

    run_cluster(scenario, FLOWS)


def test_an_error_of_the_source_reaches_the_caller_after_the_items_before_it() -> None:
    async def items() -> AsyncIterator[int]:
        yield 1
        await asyncio.sleep(1.0)
        raise OSError("the stream broke")

    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        results = coordinator.map(double, items())
        assert await anext(results) == 2
        with pytest.raises(OSError, match="the stream broke"):
            await anext(results)
        assert await coordinator.jobs() == []

    run_cluster(scenario, FLOWS)


async def nothing_runs(coordinator: Coordinator) -> None:
    """Check that all workers are free at once."""
    await asyncio.sleep(0.5)
    assert await coordinator.jobs() == []
    assert await coordinator.execute(doze, 0.1, timeout=1.0) == 0.1


def test_a_map_ends_with_its_loop() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        async with aclosing(coordinator.map(doze, [0.1, *[1_000.0] * 50])) as results:
            async for _ in results:
                break
        await nothing_runs(coordinator)

    run_cluster(scenario, FLOWS)


def test_a_map_ends_with_the_task_that_reads_it() -> None:
    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        async def read() -> None:
            async for _ in coordinator.map(doze, [1_000.0] * 50):
                pass

        reading = asyncio.ensure_future(read())
        await asyncio.sleep(1.0)
        assert len(await coordinator.jobs()) == 1
        reading.cancel()
        await nothing_runs(coordinator)

    run_cluster(scenario, FLOWS)


def test_a_job_that_was_not_submitted_ends_with_its_client() -> None:
    async def scenario(sim: Simulation, coordinator: Coordinator) -> None:
        async def read(system: Any) -> None:
            client = CoordinatorClient(["sim://client"], system=system)
            await client.start()
            await client.execute(doze, 1_000.0)

        sim.node("other", start=read)
        await asyncio.sleep(1.0)
        assert len(await coordinator.jobs()) == 1
        sim.crash("other")
        await asyncio.sleep(30.0)
        await nothing_runs(coordinator)

    run_cluster(scenario, FLOWS)


@pytest.mark.slow
def test_items_that_are_too_large_for_one_message_go_in_several() -> None:
    text = "x" * 200_000

    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        items = [f"{number}{text}" for number in range(400)]
        assert [value async for value in coordinator.map(echo, items)] == items

    run_cluster(scenario, FLOWS)


def test_large_results_hold_back_the_input() -> None:
    """Of 1 MB each only so many wait for a slow reader as fit in memory."""
    read = []

    def items() -> Iterator[int]:
        for _ in range(400):
            read.append(1)
            yield 1_000_000

    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        async with aclosing(coordinator.map(grow, items())) as results:
            taken = [len(value) async for value in aislice(results, 100)]
            assert sum(taken) == 100_000_000
            await asyncio.sleep(10.0)
            assert len(read) < 200

    run_cluster(scenario, FLOWS)


@pytest.mark.slow
def test_only_so_many_large_items_are_on_their_way() -> None:
    """They went in pieces of up to 1,000, which no link takes, and the map hung."""
    read = done = 0

    def items() -> Iterator[bytes]:
        nonlocal read
        for _ in range(600):
            read += 1
            assert read - done < 200
            yield bytes(1_000_000)

    async def scenario(_sim: Simulation, coordinator: Coordinator) -> None:
        nonlocal done
        async for size in coordinator.map(measure, items()):
            assert size == 1_000_000
            done += 1

    run_cluster(scenario, FLOWS)
    assert done == 600


async def aislice(values: Any, most: int) -> AsyncIterator[Any]:
    for _ in islice(count(), most):
        yield await anext(values)


def test_batches_stay_large_on_a_worker_at_which_each_of_them_waits(monkeypatch) -> None:
    begin, sizes = FlowServer.begin, []

    def begin_late(server, call, answered):
        sizes.append(len(call.input.inputs))
        asyncio.get_running_loop().call_later(0.1, begin, server, call, answered)

    @flow
    async def same(number: int) -> int:
        return number

    async def scenario(_sim, coordinator):
        assert [each async for each in coordinator.map(same, range(5_000))] == list(range(5_000))

    monkeypatch.setattr(FlowServer, "begin", begin_late)
    run_cluster(scenario, [same])
    assert max(sizes) > 100

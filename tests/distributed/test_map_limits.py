"""What a map yields before an error, and what it holds in memory."""

from __future__ import annotations

import asyncio
from collections import ChainMap
from contextlib import aclosing
from dataclasses import dataclass
from types import MappingProxyType, SimpleNamespace

import numpy as np
import pytest

from holon_actors import ConfigError, flow
from holon_actors.distributed import PoisonTask
from holon_actors.distributed.client import feeder
from holon_actors.distributed.client.open_job import OpenedJob
from holon_actors.distributed.messages import HoldJob, OpenJob
from holon_actors.flows import FlowInputError
from holon_actors.flows.combinators.keep_going import keep_going
from holon_actors.util.values.item_copies import snapshot
from tests.distributed.kit import run_cluster, this_worker


@flow
async def load(number: int) -> int:
    if number in (7, 9):
        await asyncio.sleep(1.0 if number == 7 else 0.0)
        raise ValueError(f"bad row {number}")
    await asyncio.sleep(5.0 if number == 2 else 0.3)
    return number


@flow
async def total(values) -> float:
    return float(np.sum(values["rows"] if isinstance(values, dict) else values))


async def until_error(results, kind):
    found = []

    async def read():
        while True:
            found.append(await anext(results))

    with pytest.raises(kind) as raised:
        await read()
    return found, raised.value


def test_an_ordered_map_yields_all_results_before_its_first_failed_task():
    async def scenario(sim, coordinator):
        found, error = await until_error(coordinator.map(load, range(1_000)), ValueError)
        assert (found, str(error)) == (list(range(7)), "bad row 7")
        assert await coordinator.jobs() == []

    run_cluster(scenario, [load], slots=4)


@pytest.mark.slow
def test_an_ordered_map_yields_all_results_before_a_task_that_kills_its_workers():
    sims = []

    @flow
    async def deadly(number: int) -> int:
        if number == 3:
            asyncio.get_running_loop().call_soon(sims[0].crash, this_worker())
        await asyncio.sleep(15.0 if number == 1 else 0.1)
        return number

    async def scenario(sim, coordinator):
        sims.append(sim)
        found, _ = await until_error(coordinator.map(deadly, range(5)), PoisonTask)
        assert found == [0, 1, 2]

    run_cluster(scenario, [deadly], workers=5, slots=1)


def failing_source():
    yield from range(5)
    raise OSError("the file ends here")


async def failing_async_source():
    for each in failing_source():
        yield each


@pytest.mark.parametrize(
    ("items", "kind"),
    [
        (failing_source, OSError),
        (failing_async_source, OSError),
        (lambda: [0, 1, 2, 3, 4, "five", 6], FlowInputError),
    ],
)
def test_an_error_in_the_input_comes_after_the_results_before_it(items, kind):
    async def scenario(sim, coordinator):
        found, _ = await until_error(coordinator.map(load, items()), kind)
        assert found == [0, 1, 2, 3, 4]

    run_cluster(scenario, [load])


@pytest.mark.parametrize("size", [4, 100_000])
@pytest.mark.parametrize("wrapped", [lambda rows: rows, lambda rows: {"rows": rows}])
def test_a_generator_may_refill_one_array(size, wrapped):
    def blocks():
        block = np.empty(size)
        item = wrapped(block)
        for number in range(40):
            block[:] = number
            yield item

    async def scenario(sim, coordinator):
        expected = [float(number * size) for number in range(40)]
        assert [x async for x in coordinator.map(total, blocks())] == expected
        assert await coordinator.execute(total, blocks(), each=True) == expected

    run_cluster(scenario, [total])


def test_the_input_of_a_submitted_job_may_be_changed_afterwards():
    async def scenario(sim, coordinator):
        await coordinator.submit(load, 2)  # takes the only slot
        block = np.ones(100_000)
        job = await coordinator.submit(total, block)
        block[:] = 0
        assert await job == 100_000

    run_cluster(scenario, [total, load], workers=1, slots=1)


def test_a_snapshot_does_not_change_with_its_item():
    @dataclass(frozen=True)
    class Frame:
        pixels: bytearray

    pixels, row = bytearray(b"a"), [1]
    copied = snapshot((Frame(pixels), {"row": row}, memoryview(pixels)))
    pixels[0], row[0] = 0, 0
    assert copied == (Frame(bytearray(b"a")), {"row": [1]}, b"a")
    row.append(row)
    assert (copied := snapshot(row))[1] is copied is not row


@pytest.mark.slow
def test_large_results_use_all_slots_and_no_more_wait_for_a_slow_reader(monkeypatch):
    monkeypatch.setattr(feeder, "BYTES_AHEAD", 10_000)
    begun = []

    @flow
    async def render(number: int) -> bytes:
        begun.append(number)
        await asyncio.sleep(1.0)
        return bytes(50_000)

    async def scenario(sim, coordinator):
        async with aclosing(coordinator.map(render, range(1_000))) as results:
            await anext(results)
            await asyncio.sleep(100.0)
            assert len(begun) <= 2 * 4
            began = sim.time()
            for _ in range(47):
                await anext(results)
            assert sim.time() - began < 11

    run_cluster(scenario, [render], workers=2, slots=2)


def test_a_map_of_long_tasks_uses_all_slots_before_its_first_result():
    async def scenario(sim, coordinator):
        began = sim.time()
        assert len([x async for x in coordinator.map(load, [2] * 60)]) == 60
        assert sim.time() - began < 6

    run_cluster(scenario, [load], workers=2, slots=30)


def test_each_needs_items_and_excludes_a_partition():
    async def scenario(sim, coordinator):
        assert await coordinator.execute(load, [], each=True) == []
        assert await (await coordinator.submit(load, (), each=True)) == []
        with pytest.raises(ConfigError, match="expected a list of items, got a str"):
            await coordinator.execute(load, "123", each=True)
        with pytest.raises(ConfigError, match="mutually exclusive"):
            await coordinator.execute(load, [1], each=True, partition="number")

    run_cluster(scenario, [load])


def test_large_results_of_submitted_items_are_read_from_their_workers():
    @flow
    async def render(number: int) -> bytes:
        return bytes([number]) * 100_000

    async def scenario(sim, coordinator):
        job = await coordinator.submit(render, range(40), each=True)
        assert [each[0] for each in await job] == list(range(40))
        assert any(each.kept for each in coordinator._store.table.jobs[job.id].results)

    run_cluster(scenario, [render])


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("ordered", [True, False])
def test_few_large_results_wait_for_a_slow_reader_after_many_small_ones(monkeypatch, ordered):
    monkeypatch.setattr(feeder, "BYTES_AHEAD", 1_000_000)
    large = []

    @flow
    async def render(number: int) -> bytes:
        if number < 1_000:
            return b""
        large.append(number)
        await asyncio.sleep(2.0 if number % 50 == 0 else 0.1)
        return bytes(200_000)

    async def scenario(sim, coordinator):
        async with aclosing(coordinator.map(render, range(1_200), ordered=ordered)) as results:
            for _ in range(990):
                await anext(results)
            await asyncio.sleep(100.0)
            assert len(large) < 50
            assert sum([1 async for _ in results]) == 210

    run_cluster(scenario, [render], workers=2, slots=1)


def test_a_full_map_holds_back_no_task_before_its_last_result():
    sent = []
    contact = SimpleNamespace(send=sent.append)
    feeding = feeder.Feeder(contact, OpenedJob(OpenJob("map", "render")), None, None)
    for task in (1, 2, 9, 5):
        feeding.on_part(task, task + 1, feeder.BYTES_AHEAD)
    assert sent == [HoldJob("map", 3), HoldJob("map", 10)]


def test_a_job_that_fails_before_its_submitter_wakes_up_is_still_submitted():
    async def scenario(sim, coordinator):
        wait = coordinator._contact.wait_changed

        async def late(job):
            await wait(job)
            await asyncio.sleep(1.0)

        coordinator._contact.wait_changed = late
        job = await coordinator.submit(load, 9)
        assert job.status == "failed"
        with pytest.raises(ValueError, match="bad row 9"):
            await job

    run_cluster(scenario, [load])


def test_a_snapshot_keeps_what_a_generator_changes_in_any_container() -> None:
    shared = [1]
    objects = np.empty(1, object)
    objects[0] = shared
    items = SimpleNamespace(a=shared), ChainMap({"a": shared}), MappingProxyType({"a": shared})
    namespace, chained, proxy, copied = map(snapshot, (*items, objects))
    shared[0] = 2
    assert namespace.a == chained["a"] == proxy["a"] == copied[0] == [1]


def test_a_snapshot_does_not_turn_a_view_of_numbers_into_bytes() -> None:
    assert snapshot(np.arange(3).data).tolist() == [0, 1, 2]


def test_an_item_that_exits_fails_alone_in_a_job_that_keeps_going():
    @flow
    def parse(number: int) -> int:
        if number == 1:
            raise SystemExit("bad row")
        return number

    @flow
    async def fetch(number: int) -> int:
        if number == 1:
            raise SystemExit("bad row")
        return number

    async def scenario(sim, coordinator):
        failed = {"input": "1", "type": "SystemExit", "message": "bad row"}
        for each in (parse, fetch):
            outcomes = await coordinator.execute(keep_going(each), [0, 1, 2], each=True)
            assert outcomes == [{"value": 0}, failed, {"value": 2}]

    run_cluster(scenario, [parse, fetch])


def test_an_item_that_raises_cancelled_error_fails_alone():
    @flow
    def parse(number: int) -> int:
        if number == 1:
            raise asyncio.CancelledError("gone")
        return number

    @flow
    async def fetch(number: int) -> int:
        return parse(number)

    async def scenario(sim, coordinator):
        failed = {"input": "1", "type": "CancelledError", "message": "gone"}
        for each in (parse, fetch):
            outcomes = await coordinator.execute(keep_going(each), [0, 1, 2], each=True)
            assert outcomes == [{"value": 0}, failed, {"value": 2}]

    run_cluster(scenario, [parse, fetch])

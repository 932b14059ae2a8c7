"""Workers on real sockets, with worker processes and signals."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import AsyncIterator
from typing import Any

import pytest
from holon_transports import EndpointInUse

from holon_actors import (
    Engine,
    EngineClosed,
    MemoryLimitExceeded,
    ResourceLimits,
    flow,
)
from holon_actors.distributed import Coordinator, NoWorkers, PoisonTask, SchedulingSettings, Worker
from holon_actors.distributed.coordinator import worker_registry
from tests.support.waiting import until

pytestmark = pytest.mark.system

LIMIT = 512 * 1024 * 1024
HEARTBEAT_S = 30.0  # a link that a busy machine breaks would count against a task


@flow
def square(x: int) -> int:
    return x * x


@flow(isolation="process")
def fragile(x: int) -> int:
    if x == 7:
        os._exit(3)
    return x * x


@flow(isolation="process")
def greedy(x: int) -> int:
    return len(bytearray(2 * LIMIT)) if x == 13 else x


@pytest.fixture
async def coordinator() -> AsyncIterator[Coordinator]:
    settings = SchedulingSettings(poison_threshold=2)
    async with Coordinator(
        bind="tcp://127.0.0.1:0", settings=settings, heartbeat=HEARTBEAT_S
    ) as made:
        yield made


def joining(coordinator: Coordinator, flows: Any, **options: Any) -> Worker:
    assert coordinator.endpoint is not None
    return Worker(join=coordinator.endpoint, flows=flows, heartbeat=HEARTBEAT_S, **options)


async def squares(coordinator: Coordinator, count: int, served: Any = square) -> list[int]:
    return [result async for result in coordinator.map(served, range(count))]


async def test_a_task_that_ends_its_process_is_poison_and_the_worker_goes_on(
    coordinator: Coordinator,
) -> None:
    async with joining(coordinator, [fragile, square], max_concurrency=2) as worker:
        assert await squares(coordinator, 7, fragile) == [x * x for x in range(7)]
        with pytest.raises(PoisonTask, match="task 7 of flow 'fragile'") as raised:
            await squares(coordinator, 20, fragile)
        assert worker.name in str(raised.value)
        assert await squares(coordinator, 100) == [x * x for x in range(100)]


@pytest.mark.full
@pytest.mark.skipif(sys.platform != "linux", reason="needs a limit of memory")
async def test_a_task_that_needs_too_much_memory_is_the_one_that_is_named(
    coordinator: Coordinator,
) -> None:
    engine = Engine(max_concurrency=1, queue_size=10, resource_limits=ResourceLimits(memory=LIMIT))
    async with engine, joining(coordinator, [greedy], engine=engine):
        with pytest.raises(MemoryLimitExceeded, match="flow 'greedy'") as raised:
            await squares(coordinator, 20, greedy)
    assert "task 13 of flow 'greedy'" in raised.value.__notes__[-1]


async def test_the_engine_of_a_worker_says_how_many_tasks_it_takes(
    coordinator: Coordinator,
) -> None:
    running, most, full = 0, 0, asyncio.Event()

    @flow
    async def busy(x: int) -> int:
        nonlocal running, most
        running += 1
        most = max(most, running)
        if running == 3:
            full.set()
        await full.wait()
        await asyncio.sleep(0.001)
        running -= 1
        return x

    engine = Engine(max_concurrency=3, queue_size=100)
    async with engine, joining(coordinator, [busy], engine=engine):
        assert await squares(coordinator, 200, busy) == [*range(200)]
    assert most == 3


async def test_a_worker_serves_flows_from_and_up_to_any_time(
    coordinator: Coordinator, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_registry, "_LACKING_S", 30.0)
    async with joining(coordinator, []) as worker:
        running = asyncio.create_task(squares(coordinator, 10))
        await worker.register(None, square)
        assert await running == [x * x for x in range(10)]
        await worker.unregister("square")
        monkeypatch.setattr(worker_registry, "_LACKING_S", 0.1)
        with pytest.raises(NoWorkers, match="square"):
            await squares(coordinator, 1)


async def test_a_worker_that_is_told_to_end_finishes_its_tasks(coordinator: Coordinator) -> None:
    begun, go_on = asyncio.Event(), asyncio.Event()

    @flow
    async def wait(x: int) -> int:
        begun.set()
        await go_on.wait()
        return x

    worker = joining(coordinator, [wait])
    running = asyncio.create_task(worker.run())
    result = asyncio.create_task(coordinator.execute(wait, 5))
    await begun.wait()
    assert worker.ready
    os.kill(os.getpid(), signal.SIGTERM)
    await until(lambda: not worker.ready)
    go_on.set()
    assert await result == 5
    assert await running == 0


async def test_tasks_that_outlast_the_drain_of_their_worker_go_to_another_one(
    coordinator: Coordinator,
) -> None:
    begun = asyncio.Event()

    async def endless(x: int) -> None:
        begun.set()
        await asyncio.Event().wait()

    async with joining(coordinator, {"work": endless}) as leaving:
        result = asyncio.create_task(coordinator.execute("work", 5))
        await begun.wait()
        async with joining(coordinator, {"work": lambda x: 2 * x}):
            assert await leaving.drain(0.0) == 1
            assert await result == 10


async def test_a_worker_that_cannot_listen_leaves_no_engine_running(
    coordinator: Coordinator,
) -> None:
    engine = Engine()
    with pytest.raises(EndpointInUse):
        await Worker(bind=coordinator.endpoint, flows=[square], engine=engine).start()
    with pytest.raises(EngineClosed):
        await engine.execute(square, 2)


async def test_a_worker_may_come_back_under_its_name(coordinator: Coordinator) -> None:
    for _ in range(3):
        async with joining(coordinator, [square], name="same"):
            assert await squares(coordinator, 50) == [x * x for x in range(50)]


async def test_workers_that_have_one_name_are_told_apart(coordinator: Coordinator) -> None:
    first, second = (joining(coordinator, [square], name="same") for _ in range(2))
    async with first, second:
        assert await squares(coordinator, 500) == [x * x for x in range(500)]
    async with joining(coordinator, [square], name="same"):
        assert await squares(coordinator, 5) == [x * x for x in range(5)]

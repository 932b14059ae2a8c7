"""`max_concurrency` of a flow: alone, as a stage, and with processes."""

from __future__ import annotations

import asyncio
import os
import threading

import pytest

from holon_actors import ConfigError, Engine, EngineOverloaded, ExecutionTimeout, flow, flows, needs
from tests.runtime.patience import HOUR_S, LoopClock
from tests.runtime.sample_stages import journaled, meet, pids_in


class Held:
    """A flow whose calls run until they are let go."""

    def __init__(self, most, is_async=True):
        self.started, self.running, self.peak = [], set(), 0
        self._go_async, self._go = asyncio.Event(), threading.Event()
        self.flow = flow(self._run_async if is_async else self._run, max_concurrency=most)

    def _enter(self, value):
        self.running.add(value)
        self.peak = max(self.peak, len(self.running))
        self.started.append(value)

    async def _run_async(self, value):
        self._enter(value)
        await self._go_async.wait()
        self.running.discard(value)
        return value

    def _run(self, value):
        self._enter(value)
        self._go.wait(60)
        self.running.discard(value)
        return value

    def let_go(self):
        self._go.set()
        self._go_async.set()


SHAPES = {
    "alone": lambda limited: limited,
    "copy": lambda limited: limited.with_meta(name="copy"),
    "stage": lambda limited: flow(int) | limited,
    "retried": lambda limited: limited.retry(1),
}
shapes = pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
kinds = pytest.mark.parametrize("is_async", [True, False], ids=["async", "sync"])


@shapes
@kinds
async def test_calls_beyond_the_limit_wait_in_order_and_hold_no_slot(shape, is_async, until):
    held = Held(1, is_async)
    async with Engine(max_concurrency=2) as engine:
        executions = [engine.submit(held.flow, 0)]
        await until(lambda: held.started)
        executions += [engine.submit(shape(held.flow), n) for n in range(1, 6)]
        assert await engine.execute(flow(abs), -1) == 1
        assert held.started == [0]
        held.let_go()
        assert await asyncio.gather(*executions) == held.started == [0, 1, 2, 3, 4, 5]
    assert held.peak == 1


@kinds
async def test_the_items_of_a_map_use_the_whole_limit_and_no_more(is_async, until):
    held = Held(3, is_async)
    async with Engine() as engine:
        each = held.flow if is_async else held.flow.with_meta(isolation="thread")
        execution = engine.submit(flows.map(each), list(range(20)))
        await until(lambda: len(held.started) == 3)
        held.let_go()
        assert await execution == list(range(20))
    assert held.peak == 3


@shapes
@kinds
async def test_a_call_that_waits_for_the_limit_ends_at_its_deadline(shape, is_async, until):
    held, clock = Held(1, is_async), LoopClock()
    async with Engine() as engine:
        first = engine.submit(held.flow, 0)
        await until(lambda: held.started)
        late = engine.submit(shape(held.flow), 1, timeout=HOUR_S)
        await engine.execute(flow(abs), -1)
        clock.skip(HOUR_S)
        with pytest.raises(ExecutionTimeout):
            await late
        await until(lambda: not engine.stats().waiting_for_children)
        held.let_go()
        assert [await first, await engine.execute(held.flow, 2)] == held.started == [0, 2]


@shapes
async def test_calls_that_wait_for_the_limit_count_towards_the_size_of_the_queue(shape, until):
    held = Held(1)
    async with Engine(queue_size=3) as engine:
        for n in range(4):
            engine.submit(shape(held.flow), n)
            await until(lambda: engine.stats().running == 1 and held.started)
        await engine.execute(flow(abs), -1)  # it has a free slot, and starts after them
        with pytest.raises(EngineOverloaded):
            engine.submit(shape(held.flow), 4)
        held.let_go()


@pytest.mark.slow
async def test_a_thousand_calls_that_wait_at_a_sync_stage_do_not_take_a_thread_each(until):
    held = Held(1, is_async=False)
    composition = flow(int) | held.flow
    async with Engine() as engine:
        before = threading.active_count()
        executions = [engine.submit(composition, n) for n in range(1000)]
        await until(
            lambda: engine.stats().waiting_for_children > 100 and engine.stats().running == 1
        )
        await engine.execute(flow(abs), -1)
        assert threading.active_count() - before < 200
        held.let_go()
        assert await asyncio.gather(*executions) == list(range(1000))


async def test_callers_that_wait_for_a_cached_result_leave_a_slot_to_the_call_that_computes_it(
    until,
):
    held = Held(1, is_async=False)
    cached = held.flow.memoize()
    async with Engine(max_concurrency=2) as engine:
        first = engine.submit(held.flow, 0)
        await until(lambda: held.started)
        executions = [engine.submit(cached, 1) for _ in range(5)]
        await until(lambda: engine.stats().waiting_for_children == 5)
        held.let_go()
        assert await asyncio.gather(first, *executions) == [0, 1, 1, 1, 1, 1]
    assert held.started == [0, 1]


async def test_the_limit_of_a_generator_holds_while_it_makes_its_items(until):
    held = Held(8, is_async=False)

    @flow(max_concurrency=1)
    def items(value):
        yield held.flow(value)

    async with Engine() as engine:
        executions = [engine.submit(items | list, n) for n in range(3)]
        await until(lambda: held.started and engine.stats().waiting_for_children == 2)
        held.let_go()
        assert await asyncio.gather(*executions) == [[0], [1], [2]]
    assert held.peak == 1


async def test_each_engine_has_the_whole_limit(until):
    held = Held(1)
    async with Engine() as one, Engine() as other:
        one.submit(held.flow, 0)
        other.submit(held.flow, 1)
        await until(lambda: held.peak == 2)
        held.let_go()


@pytest.mark.system
async def test_a_flow_with_a_limit_loads_its_model_in_that_many_processes(tmp_path):
    journal, arrivals = tmp_path / "journal", tmp_path / "arrivals"
    arrivals.mkdir()

    @flow(isolation="process", max_concurrency=2)
    def embed(_, model=needs(journaled(journal))):  # noqa: B008
        meet(arrivals, 2)
        return model

    other = flow(lambda _: os.getpid(), isolation="process")
    async with Engine(max_concurrency=8) as engine:
        await engine.prepare(embed)
        loaded = pids_in(journal, "open")
        calls = [engine.submit(each, 0) for each in [embed, flow(int) | embed, other] * 8]
        found = await asyncio.gather(*calls)
    assert len(loaded) == 2
    assert {*found[0::3], *found[1::3]} == set(loaded)
    assert pids_in(journal, "open") == pids_in(journal, "close") == loaded


@pytest.mark.parametrize("most", [0, -1, 1.5, "2", True])
def test_a_limit_that_is_no_positive_integer_is_rejected(most):
    with pytest.raises(ConfigError, match="max_concurrency"):
        flow(abs, max_concurrency=most)

"""`flows.record` runs a closure as a step."""

import asyncio
import gc
import weakref
from dataclasses import dataclass

import pytest

from holon_actors import flow, flows, needs
from holon_actors.durable import ConfigError, DurableEngine
from holon_actors.testing import TestEngine


@dataclass
class Quote:
    cents: int


def test_a_replay_returns_the_results_of_closures_with_their_classes():
    calls = []

    @flow(durable=True)
    async def job():
        async def quote() -> Quote:
            calls.append(flows.in_durable_function())
            return Quote(len(calls))

        found = [await flows.record("quote", quote, key=key) for key in (None, None, {"a": 1})]
        late = await flows.record("late", lambda: asyncio.sleep(0, 7))
        await flows.sleep("1d")
        return [each.cents for each in found], late, flows.in_durable_function()

    with TestEngine([job]) as engine:
        assert engine.submit(job).result() == ([1, 2, 3], 7, True)
    assert calls == [False] * 3


def test_a_flow_keeps_its_retries_under_the_given_name():
    @flow(durable=True)
    async def job():
        flaky = flow(lambda: 1 // (flows.current_call().attempt // 3), retries=2, timeout="1h")
        with pytest.raises(ConfigError, match="without parameters"):
            await flows.record("invalid", lambda x: x)
        return await flows.record("flaky", flaky, key=[1, 2])

    with TestEngine([job]) as engine:
        assert engine.submit(job, id="a").result() == 1
        assert [(each.name, each.attempts) for each in engine.describe("a").steps] == [("flaky", 3)]


@pytest.mark.slow
async def test_closures_share_a_limit_stay_in_the_process_and_are_freed():
    running, closures = [], weakref.WeakSet()

    async def one(at):
        async def work():
            running.append(at)
            for _ in range(20):
                await asyncio.sleep(0)
            return len(running), running.pop()

        closures.add(work)
        return await flows.record("work", flow(work, max_concurrency=1), key=at)

    @flow(durable=True)
    async def job():
        results = await asyncio.gather(*map(one, range(20)))
        await flows.record("collect", gc.collect)
        return results, await flows.record("count", lambda: len(closures))

    async with DurableEngine(":memory:", [job], isolation="process") as engine:
        results, alive = await (await engine.submit(job))
    assert results == [(1, at) for at in range(20)]
    assert alive < 10


def test_a_flow_gets_its_resources_and_its_error_handler():
    @flows.resource(scope="call")
    async def rate():
        yield 3

    async def fail(rate=needs(rate)):
        raise ValueError(rate)

    @flow(durable=True)
    async def job():
        return await flows.record("price", flow(fail, on_error=lambda error: error.args[0]))

    with TestEngine([job]) as engine:
        assert engine.submit(job).result() == 3


async def test_outside_a_job_a_closure_is_only_called():
    assert await flows.record("sync", flows.in_durable_function) is False
    assert await flows.record("async", lambda: asyncio.sleep(0, 7)) == 7

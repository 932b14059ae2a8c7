"""What is around the function of a step or an entity's handler: resources, and a thread."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial

import pytest

from holon_actors import current_call, flow, flows, needs, resource
from holon_actors.durable import DurableEngine, Entity
from holon_actors.flows import ResourceError
from holon_actors.testing import Simulation, TestEngine
from holon_actors.util.loops.asyncio_private import running_loop

engines = pytest.mark.parametrize(
    "new_engine", [partial(DurableEngine, ":memory:"), TestEngine], ids=["durable", "test"]
)


@dataclass
class Total:
    cents: int = 0


class Till(Entity[Total]):
    def receive(self, message, sender):
        self.state.cents += message
        return self.state.cents


class AsyncTill(Entity[Total]):
    async def receive(self, message, sender):
        await asyncio.sleep(0)
        self.state.cents += message
        return self.state.cents


@flow
def price(items: int) -> int:
    return 5 * items


@flow(durable=True)
async def order(items: int) -> str | None:
    await flows.step(abs, await flows.step(price, items))
    await flows.submit("elsewhere")
    return current_call().flow


def sees_loop(_: object = None) -> bool:
    return running_loop() is not None


def all_see_loop(items: list[int]) -> list[bool]:
    return [sees_loop() for _ in items]


def noting(calls):
    @resource(scope="call")
    def note():
        calls.append((current_call().flow, current_call().job_id))

    return note


@engines
async def test_it_opens_for_steps_and_not_for_the_durable_function(new_engine):
    calls = []
    async with new_engine(flows=[order], resources=[noting(calls)]) as engine:
        assert await engine.execute(order, 2, id="a") == "order"
    assert calls == [("price", "a"), ("abs", "a")]


def test_the_blocking_test_engine_opens_it_too():
    calls = []
    with TestEngine([price], resources=[noting(calls)]) as engine:
        assert engine.execute(price, 2, id="a") == 10
    assert calls == [("price", "a")]


@engines
@pytest.mark.parametrize("till", [Till, AsyncTill])
async def test_it_opens_around_a_handler_and_its_failure_undoes_the_turn(new_engine, till):
    seen = []

    @resource(scope="call")
    def audit():
        try:
            yield
        except TypeError:
            seen.append("TypeError")
            raise
        seen.append(current_call().flow)
        if len(seen) == 1:
            raise OSError("the audit log is full")

    async with new_engine(entities=[till], resources=[audit]) as engine:
        ref = engine.ref(till, "front")
        with pytest.raises(ResourceError, match="audit log is full"):
            await ref.ask(100)
        with pytest.raises(TypeError):
            await ref.ask("much")
        assert await ref.ask(1) == 1
    assert seen == [till.__name__, "TypeError", till.__name__]


SYNC_STEPS = {
    "function": flow(sees_loop),
    "batch": flows.batch(all_see_loop, 1, 60),
    "debounce": flows.debounce(sees_loop, 0.001),
    "throttled pipe": flows.throttle(flows.debounce(price, 0.001) | sees_loop, 0.001),
}


@engines
@pytest.mark.parametrize("kind", SYNC_STEPS)
async def test_a_sync_function_of_a_step_runs_in_a_thread(new_engine, kind):
    async with new_engine(flows={"job": SYNC_STEPS[kind]}) as engine:
        assert await engine.execute("job", 1) is False


async def test_an_isolation_keeps_the_function_of_a_batch_on_the_event_loop():
    jobs = {
        "inner": flows.batch(flow(all_see_loop, isolation="loop"), 1, 60),
        "outer": flows.batch(all_see_loop, 1, 60).with_meta(isolation="loop"),
    }
    async with DurableEngine(":memory:", jobs) as engine:
        assert [await engine.execute(name, 1) for name in jobs] == [True, True]


def test_in_a_simulation_a_sync_step_sees_no_event_loop_unless_it_is_inline():
    @flow(durable=True)
    async def plain(_: int) -> bool:
        return await flows.step(sees_loop)

    jobs = {**SYNC_STEPS, "plain": plain, "inline": flow(sees_loop, isolation="inline")}

    async def scenario(sim):
        async with DurableEngine(sim.store(), jobs) as engine:
            assert [name for name in jobs if await engine.execute(name, 1)] == ["inline"]

    Simulation(seed=1).run(scenario)


def test_in_a_simulation_a_sync_step_does_not_block_on_an_async_resource():
    @resource
    async def client():
        return 1

    @flow
    def inner(*, given: int = needs(client)) -> int:
        return given

    async def scenario(sim):
        async with DurableEngine(sim.store(), {"job": lambda: inner() + 1}) as engine:
            with pytest.raises(ResourceError, match="let the calling flow need it too"):
                await engine.execute("job")

    Simulation(seed=1).run(scenario)

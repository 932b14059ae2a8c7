"""The resources that an engine opens for all flows."""

from __future__ import annotations

import asyncio
import os
import threading
from contextvars import ContextVar

import pytest

from holon_actors import ConfigError, Engine, blocking, current_call, flow, flows, needs, resource
from holon_actors.flows import ResourceError
from holon_actors.runtime import UnpicklableFlow

tenant: ContextVar[str | None] = ContextVar("tenant", default=None)


@pytest.fixture
def events():
    return []


@pytest.fixture
def watch(events):
    @resource(scope="call")
    def watch():
        name = current_call().flow
        events.append(f"open {name}")
        try:
            yield object()
        except BaseException as error:
            events.append(f"{type(error).__name__} in {name}")
            raise
        events.append(f"close {name}")

    return watch


@pytest.fixture
async def engine(watch):
    async with Engine(resources=[watch]) as engine:
        yield engine


def around(*names):
    return [f"{verb} {name}" for name in names for verb in ("open", "close")]


@flow
def double(number: int) -> int:
    return 2 * number


@flow(name="math/add")
def add(one: int, other: int) -> int:
    return one + other


@flow
async def invert(number: int) -> float:
    await asyncio.sleep(0)
    return 1 / number


@flow
def place(_: object = None) -> tuple:
    return tenant.get(), f"{os.getpid()} {threading.get_ident()}"


@resource(scope="call")
def tenant_of_place():
    assert tenant.get() is None
    tenant.set(f"{os.getpid()} {threading.get_ident()}")


@resource
def marked_process():
    os.environ["HOLON_TEST_MARK"] = str(os.getpid())
    yield
    del os.environ["HOLON_TEST_MARK"]


@pytest.mark.parametrize("trace", [False, True])
async def test_it_opens_around_each_function_of_a_composition(engine, events, trace):
    assert await engine.execute(add | flows.identity | double | invert, [1, 1], trace=trace) == 0.25
    assert events == around("math/add", "double", "invert")


async def test_it_sees_the_error_of_each_attempt(engine, events):
    with pytest.raises(ZeroDivisionError):
        await engine.execute(flows.fallback(invert, invert), 0)
    assert events == ["open invert", "ZeroDivisionError in invert"] * 2


async def test_it_sees_a_cancellation(watch, events):
    started = asyncio.Event()

    @flow
    async def wait() -> None:
        started.set()
        await asyncio.Event().wait()

    async with Engine(resources=watch) as engine:
        execution = engine.submit(wait)
        await started.wait()
        execution.cancel()
    assert events == ["open wait", "CancelledError in wait"]


async def test_it_does_not_open_again_for_flows_that_a_function_calls(engine, events):
    @flow
    async def outer(number: int) -> float:
        return await (double | invert)(double(number))

    assert await engine.execute(outer, 1) == 0.25
    assert events == around("outer")


async def test_it_opens_for_a_flow_that_a_function_submits_to_the_engine(engine, events):
    @flow
    async def outer() -> int:
        return await engine.execute(double, 1)

    await engine.execute(outer)
    assert events == ["open outer", *around("double"), "close outer"]


async def test_it_does_not_open_for_direct_calls_or_other_engines(engine, events):
    async with Engine() as other:
        assert await other.execute(double | double, 1) == (double | double)(1)
    assert events == []


async def test_without_a_store_it_opens_for_the_steps_of_a_durable_function(engine, events):
    @flow(durable=True)
    async def job(number: int) -> float:
        return await invert(await flows.step(double, await flows.step(abs, number)))

    assert await engine.execute(job, -1) == 0.5
    assert events == around("abs", "double", "invert")


async def test_it_opens_once_for_a_batch(engine, events):
    def same(numbers: list[int]) -> list[int]:
        return numbers

    batched = flows.batch(same, 2, 60)
    assert await asyncio.gather(engine.submit(batched, 1), engine.submit(batched, 2)) == [1, 2]
    assert events == around("same")


async def test_it_stays_open_while_a_generator_runs(engine, events):
    def sync_items():
        yield events[-1]

    async def async_items():
        yield events[-1]

    for each in (sync_items, async_items):
        assert [item async for item in engine.stream(flow(each))] == [f"open {each.__name__}"]
    assert events == around("sync_items", "async_items")


async def test_a_function_that_needs_it_gets_the_open_instance(engine, watch, events):
    @flow
    def inner(*, given: object = needs(watch)) -> object:
        return given

    @flow
    def outer(*, given: object = needs(watch)) -> bool:
        return given is inner()

    assert await engine.execute(outer)
    assert events == around("outer")


@pytest.mark.parametrize(
    "isolation", ["inline", "loop", "thread", pytest.param("process", marks=pytest.mark.system)]
)
async def test_a_variable_that_it_sets_is_seen_by_that_call_alone(isolation):
    placed = place.with_meta(isolation=isolation)
    async with Engine(resources=[tenant_of_place]) as engine:
        for each in (placed, placed | placed, invert | placed):
            opened_at, ran_at = await engine.execute(each, 1)
            assert opened_at == ran_at
    assert tenant.get() is None


async def test_without_resources_a_function_knows_its_flow_too():
    def first() -> list:
        return [current_call().flow]

    async def second(names: list) -> list:
        return [*names, current_call().flow]

    async with Engine() as engine:
        assert await engine.execute(flow(first)) == ["first"]
        assert await engine.execute(flow(first) | second) == ["first", "second"]
    assert flow(first)() == [None]


async def test_each_stage_of_a_sync_pipe_knows_its_flow_also_after_a_failed_pipe():
    def first(names: list) -> list:
        return [*names, current_call().flow]

    def second(names: list) -> list:
        return [*names, current_call().flow]

    def broken(names: list) -> list:
        raise ValueError(names)

    recovered = flows.fallback(flow(first) | broken, flow(second) | first)
    async with Engine() as engine:
        assert await engine.execute(flow(first) | second, []) == ["first", "second"]
        assert await engine.execute(recovered, []) == ["second", "first"]
        with pytest.raises(ValueError, match=r"flow path: .*\[1\]/broken"):
            await engine.execute(flow(first) | broken | second, [])


def test_one_of_the_engine_is_open_from_its_start_to_its_shutdown():
    with blocking.Engine(resources=[marked_process]):
        assert "HOLON_TEST_MARK" in os.environ
    assert "HOLON_TEST_MARK" not in os.environ


@pytest.mark.system
async def test_one_of_the_engine_opens_in_each_worker_process():
    @flow(isolation="process")
    def mark(exits: bool) -> bool:
        if exits:
            os._exit(1)
        return os.environ["HOLON_TEST_MARK"] == str(os.getpid())

    async with Engine(resources=[marked_process]) as engine:
        assert await engine.execute(mark, False)
        await asyncio.gather(engine.execute(mark, True), return_exceptions=True)
        assert await engine.execute(mark, False)


async def test_one_that_fails_to_open_fails_the_start_and_closes_the_others():
    @resource
    def broken():
        raise OSError("no key")

    with pytest.raises(ResourceError, match=r"^resource 'broken': it failed to open.*no key"):
        await Engine(resources=[marked_process, broken]).start()
    assert "HOLON_TEST_MARK" not in os.environ


async def test_one_that_cannot_be_sent_to_a_process_is_named():
    lock = threading.Lock()

    @resource
    def locked():
        return lock

    async with Engine(resources=[locked]) as engine:
        with pytest.raises(UnpicklableFlow, match="resource 'locked'"):
            await engine.execute(double, 1, isolation="process")


def test_an_async_one_for_each_call_and_other_values_are_rejected():
    async def session():
        yield

    with pytest.raises(ConfigError, match=r"'session'.*plain `def`"):
        Engine(resources=[resource(session, scope="call")])
    with pytest.raises(ConfigError, match="plain `def`"):
        resource(scope="call", autouse=True)(session)
    with pytest.raises(ConfigError, match=r"Engine\(resources\).*@resource"):
        Engine(resources=[session])

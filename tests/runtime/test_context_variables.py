"""An execution sees the context variables of its caller, and never those of another execution."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors import Engine, blocking, flow, flows, needs, resource
from holon_actors.runtime import ErrorRecovery
from holon_actors.runtime.submission import submitter_of
from tests.support.visits import VISITS, visit, visit_and_wait, visit_async, visitors

PROCESS = pytest.param("process", marks=pytest.mark.system)
PLACES = [
    (visit, "inline"),
    (visit, "thread"),
    *((each, place) for each in (visit_async, visit_and_wait) for place in ("loop", "thread")),
    *(pytest.param(each, "process", marks=pytest.mark.system) for each in (visit, visit_and_wait)),
]


@pytest.mark.parametrize(("function", "isolation"), PLACES)
async def test_executions_in_one_slot_see_only_the_variables_of_their_caller(function, isolation):
    visiting = flow(function, isolation=isolation)
    async with Engine(max_concurrency=1) as engine:
        assert await engine.execute(visiting, "a") == "a"
        visit("caller")
        queued = [engine.submit(visiting, name) for name in "bc"]
        assert await asyncio.gather(*queued) == ["caller b", "caller c"]
        for name in "de":
            assert await submitter_of(engine).submit_now(visiting, name) == f"caller {name}"
    assert visitors.get() == "caller"


@pytest.mark.parametrize("isolation", ["thread", PROCESS])
async def test_a_stage_does_not_see_the_variables_of_an_earlier_execution(isolation):
    staged = flow(visit_async) | flow(visit, isolation=isolation)
    async with Engine(max_concurrency=1) as engine:
        assert [await engine.execute(staged, name) for name in "ab"] == ["a a", "b b"]


def visit_twice(name: str):
    yield visit(name)
    yield visit(name)


async def visit_twice_async(name: str):
    yield visit(name)
    yield visit(name)


@pytest.mark.parametrize("generator", [visit_twice, visit_twice_async])
async def test_a_stream_keeps_its_variables_from_its_reader_and_from_later_streams(generator):
    async with Engine(max_concurrency=1) as engine:
        for name in "ab":
            items = [item async for item in engine.stream(flow(generator), name)]
            assert items == [name, f"{name} {name}"]
    assert visitors.get() == ""


async def test_the_variables_of_a_batch_reach_neither_its_callers_nor_the_next_batch():
    async def visit_all(names: list[str]) -> list[str]:
        return [visit("batch")] * len(names)

    batched = flows.batch(visit_all, size=2, delay=30)
    async with Engine() as engine:
        for _ in range(2):
            together = [engine.submit(batched, name) for name in "ab"]
            assert await asyncio.gather(*together) == ["batch", "batch"]
    assert visitors.get() == ""


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_resource_factory_and_the_calls_that_need_it_share_no_variables(is_async):
    def open_sync() -> str:
        return visit("factory")

    async def open_async() -> str:
        return visit("factory")

    opened = resource(open_async if is_async else open_sync)

    async def use(name: str, seen: str = needs(opened)) -> tuple[str, str]:
        return seen, visit(name)

    async with Engine() as engine:
        visit("caller")
        for name in "ab":
            assert await engine.execute(flow(use), name) == ("factory", f"caller {name}")


async def test_retry_on_does_not_see_what_it_has_set_for_another_execution():
    seen = []

    def retry_on(error: BaseException) -> bool:
        seen.append(visit("retry_on"))
        return False

    @flow(isolation="inline")
    def fail() -> None:
        raise ValueError("failed")

    recovery = ErrorRecovery(retry_on=retry_on)
    async with Engine(max_concurrency=1, error_recovery=recovery) as engine:
        await asyncio.gather(engine.submit(fail), engine.submit(fail), return_exceptions=True)
    assert seen == ["retry_on", "retry_on"]


@pytest.mark.parametrize("function", VISITS)
def test_calls_of_a_blocking_engine_share_no_variables(function):
    with blocking.Engine(max_concurrency=1) as engine:
        assert [engine.execute(flow(function), name) for name in "ab"] == ["a", "b"]
    assert visitors.get() == ""

"""Combinators around a `map`, `parallel` or `split` whose result has generators in it."""

import asyncio
from itertools import chain

import pytest

from holon_actors import ConfigError, Engine, FlowTimeout, flow, flows
from holon_actors.flows.clock import current_clock, using_clock
from tests.flows.test_read_once import source_failing_at
from tests.support.flow_clock import FakeClock
from tests.support.virtual_time import run_virtual

# How each puts a flow's result into its own for the input 3, and how to get it out again.
AROUND = {
    "map": (lambda f: flow(lambda n: [n, n]) | flows.map(f), lambda made: made[0]),
    "parallel": (lambda f: flows.parallel(n=int, items=f), lambda made: made["items"]),
    "split": (lambda f: flows.split(lambda n: (n, n), [int, f]), lambda made: made[1]),
    "nested": (lambda f: flows.parallel([flows.parallel([f])]), lambda made: made[0][0]),
    "checked": (lambda f: flows.parallel([f]) | flows.validate(len, "empty"), lambda made: made[0]),
}
each_way = pytest.mark.parametrize(("around", "inside"), AROUND.values(), ids=AROUND)


def slow(count):
    for number in range(count):
        current_clock().sleep(40)
        yield number


async def slow_async(count):
    for number in range(count):
        await asyncio.sleep(40)
        yield number


@each_way
def test_a_timeout_ends_each_generator_in_a_result(around, inside):
    with using_clock(FakeClock()):
        assert [*inside(around(slow).timeout(130)(3))] == [0, 1, 2]
        with pytest.raises(FlowTimeout):
            [*inside(around(slow).timeout(100)(3))]


@each_way
def test_a_timeout_ends_each_async_generator_in_a_result(around, inside):
    async def read(limit):
        made = await (flows.sleep(0) | around(slow_async)).timeout(limit)(3)
        return [item async for item in inside(made)]

    assert run_virtual(read(130)) == [0, 1, 2]
    with pytest.raises(FlowTimeout):
        run_virtual(read(100))


@pytest.mark.parametrize("lazy", [enumerate, chain, lambda items: map(str, items)])
def test_a_generator_is_covered_behind_an_iterator_of_the_standard_library(lazy):
    def adapt(items):
        return lazy(items)

    with using_clock(FakeClock()), pytest.raises(FlowTimeout):
        [*(flow(slow) | adapt).timeout(100)(3)]
    assert len([*(source_failing_at(0, "generator") | adapt).retry(delay=0)(3)]) == 3


@each_way
@pytest.mark.parametrize("kind", ["generator", "async generator", "pipe"])
@pytest.mark.parametrize(
    ("name", "recover"),
    [("retry", flows.retry), ("fallback", lambda f: flows.fallback(f, lambda _: None))],
)
async def test_an_error_that_a_recovery_cannot_handle_says_so(around, inside, kind, name, recover):
    async def read(made):
        items = inside(await engine.execute(made, 3))
        return [item async for item in items] if "async" in kind else [*items]

    made = recover(around(source_failing_at(0, kind)))
    async with Engine() as engine:
        with pytest.raises(ConnectionError, match=f"put {name} around the generator itself"):
            await read(made)
        assert await read(made) == [0, 1, 2]
        assert await read(around(source_failing_at(0, kind).retry(delay=0))) == [0, 1, 2]


def test_generators_that_share_a_cursor_run_in_the_order_in_which_they_are_read():
    def rows(table):
        cursor[:] = [f"{table}1", f"{table}2"]
        yield from cursor

    cursor = []
    made = flows.map(rows).timeout(60).retry()
    assert [[*each] for each in made("ab")] == [["a1", "a2"], ["b1", "b2"]]


@pytest.mark.parametrize("name", ["map", "parallel", "split", "nested"])
def test_a_tap_rejects_generators_that_nothing_would_read(name):
    around, inside = AROUND[name]
    with pytest.raises(ConfigError, match="'slow' is a generator"):
        flows.tap(around(slow))
    with using_clock(FakeClock()):
        assert flows.tap(around(slow) | (lambda made: [*inside(made)]))(3) == 3


@each_way
def test_a_shield_lets_a_generator_in_a_result_finish_its_item(around, inside):
    async def read():
        now = asyncio.get_running_loop().time
        started, items = now(), inside(await flows.shield(around(slow_async))(3))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(items), 1)
        return now() - started

    assert run_virtual(read()) == pytest.approx(40)


def test_a_predicate_may_read_a_generator_of_its_own():
    with using_clock(FakeClock()):
        assert flows.filter(flow(slow) | flows.filter(bool))([1, 2]) == [2]


def test_an_iterator_over_lists_stays_what_it_is():
    with using_clock(FakeClock()):
        assert type((flow(slow) | (lambda items: enumerate([*items]))).retry()(2)) is enumerate


@pytest.mark.parametrize("around", [flows.retry, lambda f: flows.timeout(f, 1000)])
def test_such_an_iterator_goes_on_after_the_error_of_one_item(around):
    with using_clock(FakeClock()):
        items = around(flow(slow) | (lambda numbers: map(lambda n: 1 // (n - 1), numbers)))(3)  # noqa: C417
        assert next(items) == -1
        with pytest.raises(ZeroDivisionError):
            next(items)
        assert [*items] == [1]


async def test_a_limit_on_an_async_generator_within_a_pipe_is_logged_as_unused(caplog):
    @flow(max_concurrency=1)
    async def limited_pages(page):
        yield page

    async def collect(pages):
        return [page async for page in pages]

    async with Engine() as engine:
        assert await engine.execute(limited_pages | collect, 1) == [1]
    assert "limited_pages: max_concurrency does not limit" in caplog.text

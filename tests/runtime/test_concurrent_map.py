"""A sync `map` runs its items concurrently, with the outcome that it would have in one thread."""

from __future__ import annotations

import asyncio
import gc
import itertools
import os
import sqlite3
import sys
import threading
import weakref
from contextlib import closing
from contextvars import ContextVar
from pathlib import Path

import psutil
import pytest

from holon_actors import Engine, failure_path, flow
from holon_actors.runtime import FlowExited
from tests.runtime.sample_stages import meet, wait_for

system = pytest.mark.system
in_both_places = pytest.mark.parametrize(
    "isolation", ["thread", pytest.param("process", marks=system)]
)
# The runners read a list themselves, and the map's own thread reads an iterator.
from_both_inputs = pytest.mark.parametrize("as_input", [list, iter])


@in_both_places
async def test_results_keep_their_order_and_the_slot_is_free_afterwards(isolation):
    stage = flow(abs, isolation=isolation, max_concurrency=2)
    variations = itertools.product([None, 1, 3, sys.maxsize], [0, 1, 12], [list, iter])
    async with Engine() as engine:
        for concurrency, count, as_input in variations:
            numbers = as_input(range(0, -count, -1))
            assert await engine.execute(stage.map(concurrency), numbers) == list(range(count))
            assert engine.stats().abandoned == 0


@from_both_inputs
async def test_the_concurrency_is_used_up_to_the_last_item(as_input):
    barrier = threading.Barrier(3, timeout=30)
    stage = flow(lambda _: barrier.wait(), isolation="thread")
    async with Engine() as engine:
        arrivals = await engine.execute(stage.map(3), as_input(range(30)))
    assert sorted(arrivals) == [0] * 10 + [1] * 10 + [2] * 10


@from_both_inputs
async def test_a_slow_item_does_not_hold_up_the_others(as_input):
    last_has_run = threading.Event()

    @flow(isolation="thread")
    def run(number):
        if number == 50:
            last_has_run.set()
        return number > 0 or last_has_run.wait(30)

    async with Engine() as engine:
        assert all(await engine.execute(run.map(2), as_input(range(51))))


@in_both_places
async def test_the_earliest_failure_counts_and_no_item_starts_after_one(isolation, tmp_path):
    @flow(isolation=isolation)
    def fail(number):
        Path(tmp_path, str(number)).touch()
        wait_for(Path(tmp_path, "1").exists)
        raise KeyError(number)

    async with Engine() as engine:
        for as_input in (list, iter):
            with pytest.raises(KeyError, match="0") as caught:
                await engine.execute(fail.map(2), as_input(range(9)))
            assert failure_path(caught.value) == "map[0]/fail"
    assert sorted(os.listdir(tmp_path)) == ["0", "1"]  # noqa: PTH208


@in_both_places
async def test_an_item_that_exits_fails_only_its_call(isolation):
    @flow(isolation=isolation)
    def fail(error_class):
        raise error_class

    async with Engine() as engine:
        for error_class in (SystemExit, asyncio.CancelledError):
            with pytest.raises(FlowExited):
                await engine.execute(fail.map(), [error_class])


@in_both_places
async def test_an_iterator_is_read_one_item_ahead(isolation):
    numbers = itertools.count()
    fails_at_three = flow(lambda number: 1 / (number - 3), isolation=isolation)
    async with Engine() as engine:
        with pytest.raises(ZeroDivisionError):
            await engine.execute(fails_at_three.map(1), numbers)
    assert next(numbers) == 5


@pytest.mark.parametrize(("last", "expected"), [(1, OSError), (0, ZeroDivisionError)])
async def test_an_error_of_the_iterator_comes_after_those_of_its_items(last, expected):
    def read():
        yield from (1, 1, last)
        raise OSError

    async with Engine() as engine:
        with pytest.raises(expected):
            await engine.execute(flow(lambda n: 1 / n, isolation="thread").map(2), read())


async def test_an_iterator_is_read_in_the_thread_that_has_made_it():
    @flow
    def read(_):
        with closing(sqlite3.connect(":memory:")) as database:
            yield from database.execute("values (1), (2), (3), (4), (5), (6)")

    first_column = flow(lambda row: row[0], isolation="thread")
    async with Engine() as engine:
        assert await engine.execute(read | first_column.map(2), None) == [1, 2, 3, 4, 5, 6]


async def test_an_iterator_may_wait_for_its_last_item_to_run():
    has_run = threading.Semaphore(0)

    def read():
        for number in range(20):
            yield number
            assert has_run.acquire(timeout=30)

    stage = flow(lambda _: has_run.release(), isolation="thread")
    async with Engine() as engine:
        assert len(await engine.execute(stage.map(2), read())) == 20


@in_both_places
async def test_each_item_has_a_copy_of_the_context_in_which_it_was_read(isolation):
    tenant = ContextVar("tenant")

    @flow(isolation=isolation)
    def swap(_):
        return tenant.set("changed").old_value

    def read():
        for name in "abcd":
            tenant.set(name)
            yield name

    tenant.set("outer")
    async with Engine() as engine:
        assert await engine.execute(swap.map(1), range(4)) == ["outer"] * 4
        assert await engine.execute(swap.map(1), read()) == list("abcd")


@from_both_inputs
async def test_a_cancelled_map_keeps_its_slot_but_starts_nothing_more(as_input, until):
    started = []
    may_return = threading.Event()

    @flow(isolation="thread")
    def hold(number):
        started.append(number)
        may_return.wait(30)

    async with Engine() as engine:
        execution = engine.submit((hold | started.append).map(2), as_input(range(9)))
        await until(lambda: len(started) == 2)
        execution.cancel()
        await until(lambda: engine.stats().abandoned == 1)
        may_return.set()
        await until(lambda: engine.stats().abandoned == 0)
    assert sorted(started) == [0, 1]


async def test_an_abandoned_item_does_not_keep_the_results_of_the_others(until):
    results = weakref.WeakSet()
    is_held = threading.Event()
    may_return = threading.Event()

    @flow(isolation="thread")
    def run(number):
        if number == 5:
            is_held.set()
            may_return.wait(30)
        result = threading.Event()
        results.add(result)
        return result

    async with Engine() as engine:
        execution = engine.submit(run.map(1), range(9))
        await until(is_held.is_set)
        execution.cancel()
        # Without the GIL, only a collection frees the objects of a thread that is blocked.
        await until(lambda: gc.collect(0) >= 0 and not results)
        may_return.set()


@system
async def test_a_failure_ends_the_processes_of_later_items(tmp_path, until):
    @flow(isolation="process")
    def run(number):
        meet(tmp_path, 2)
        wait_for(lambda: number == 0)
        raise KeyError(number)

    async with Engine() as engine:
        with pytest.raises(KeyError):
            await engine.execute(run.map(2), range(9))
        pids = [int(name.partition("-")[0]) for name in os.listdir(tmp_path)]  # noqa: PTH208
        await until(lambda: sum(map(psutil.pid_exists, pids)) == 1)


@system
async def test_items_in_processes_need_no_threads():
    before = set(threading.enumerate())
    async with Engine() as engine:
        await engine.execute(flow(abs, isolation="process", max_concurrency=1).map(4), range(9))
        started = set(threading.enumerate()) - before
    assert not [thread for thread in started if thread.name.endswith("-stage")]
